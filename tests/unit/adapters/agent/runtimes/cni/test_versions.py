"""Tests the format of CNI results and errors for every version of the CNI specification."""

import pytest

from adapters.agent.runtimes.cni.versions import SUPPORTED, Interface, Result, error_text, is_known, result_text

RESULT = Result(
    (Interface("veth1"), Interface("eth0", "02:00:00:00:00:01", 1376, "/run/netns/c1")),
    (("10.32.0.2/12", "10.32.0.1"), ("fd00::2/64", "")),
    (("0.0.0.0/0", "10.32.0.1"),),
    {"nameservers": ["10.32.0.1"]},
)
IPV4 = {"address": "10.32.0.2/12", "interface": 1, "gateway": "10.32.0.1"}
IPV6 = {"address": "fd00::2/64", "interface": 1}
INNER = {"name": "eth0", "mac": "02:00:00:00:00:01", "sandbox": "/run/netns/c1"}
REST = {"routes": [{"dst": "0.0.0.0/0", "gw": "10.32.0.1"}], "dns": {"nameservers": ["10.32.0.1"]}}


@pytest.mark.parametrize("version", ["0.1.0", "0.2.0"])
def test_result_before_0_3_has_ip4_and_ip6_fields(version: str) -> None:
    ip4 = {"ip": "10.32.0.2/12", "gateway": "10.32.0.1", "routes": REST["routes"]}
    ip6 = {"ip": "fd00::2/64", "routes": []}
    assert result_text(RESULT, version) == {"cniVersion": version, "ip4": ip4, "ip6": ip6, "dns": REST["dns"]}


@pytest.mark.parametrize("version", ["0.3.0", "0.3.1", "0.4.0"])
def test_result_in_0_3_and_0_4_lists_ips_with_their_version(version: str) -> None:
    ips = [IPV4 | {"version": "4"}, IPV6 | {"version": "6"}]
    expected = {"cniVersion": version, "interfaces": [{"name": "veth1"}, INNER], "ips": ips, **REST}
    assert result_text(RESULT, version) == expected


def test_result_in_1_0_omits_the_ip_version() -> None:
    expected = {"cniVersion": "1.0.0", "interfaces": [{"name": "veth1"}, INNER], "ips": [IPV4, IPV6], **REST}
    assert result_text(RESULT, "1.0.0") == expected


def test_version_1_1_adds_the_mtu() -> None:
    assert result_text(RESULT, "1.1.0")["interfaces"][1] == INNER | {"mtu": 1376}


def test_result_is_merged_into_prev_result() -> None:
    ips = [{"address": "10.1.0.1/24", "interface": 0}]
    before = {"interfaces": [{"name": "lo"}], "ips": ips, "dns": {"domain": "x"}}
    after = result_text(Result(RESULT.interfaces, RESULT.addresses[:1], ()), "1.0.0", before)
    assert [item["name"] for item in after["interfaces"]] == ["lo", "veth1", "eth0"]
    assert [item["interface"] for item in after["ips"]] == [0, 2]
    assert after["dns"] == {"domain": "x"}


def test_commands_are_available_from_the_spec_version_that_added_them() -> None:
    since = {name: next(v for v in SUPPORTED if is_known(name, v)) for name in ("ADD", "DEL", "CHECK", "STATUS", "GC")}
    assert since == {"ADD": "0.1.0", "DEL": "0.1.0", "CHECK": "0.4.0", "STATUS": "1.1.0", "GC": "1.1.0"}


def test_error_message_is_prefixed_with_weave() -> None:
    assert error_text(7, "no", "1.0.0") == {"cniVersion": "1.0.0", "code": 7, "msg": "weave: no"}
