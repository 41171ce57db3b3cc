"""Tests the veth pair with which `weave attach-bridge` connects two bridges."""

import pytest

from datapath.checks.diagnostics import attached_bridge_findings
from datapath.devices import bridge_link
from datapath.netlink import bridge_pairs
from tests.kernel.new_namespace import in_new_namespace, run, show
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def veths() -> dict[str, str | None]:
    """Return the bridge of each veth that a bridge link may have created."""
    return {link["ifname"]: link.get("master") for link in show("ip link") if link["ifname"].startswith("vethweb")}


@in_new_namespace
def test_bridges_are_joined_once_without_lowering_an_mtu_and_the_pair_is_repaired() -> None:
    run("ip link add weave up mtu 1376 type bridge")
    run("ip link add lan up type bridge")
    for _ in range(2):
        assert bridge_link.try_join("weave", "lan") == ""
        assert veths() == {"vethwebllan": "weave", "vethwebglan": "lan"}
        assert [(link.name, link.mtu) for link in bridge_pairs.attached_bridges()] == [("lan", 1500)]
        run("ip link set vethwebglan nomaster")
    bridge_link.remove_all()
    assert veths() == {}


@in_new_namespace
def test_pair_that_both_bridges_have_outgrown_is_reported_until_they_are_joined_again() -> None:
    for name in ("weave", "lan"):
        run(f"ip link add {name} up mtu 1296 type bridge")
    assert bridge_link.try_join("weave", "lan") == ""
    assert list(attached_bridge_findings("weave")) == []
    for name in ("weave", "lan"):
        run(f"ip link set {name} mtu 1376")
    (finding,) = attached_bridge_findings("weave")
    assert "weave attach-bridge lan" in finding.advice
    assert bridge_link.try_join("weave", "lan") == ""
    assert list(attached_bridge_findings("weave")) == []
    assert [link["mtu"] for link in show("ip link") if link["ifname"] in veths()] == [1376, 1376]


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("weave", "to itself"),
        ("missing", "no such device"),
        ("eth0", "its type is veth"),
        ("longname", "at most 7 characters"),
        ("lan", "vethwebllan exists but was not created by weave"),
    ],
)
@in_new_namespace
def test_refusal_names_its_cause_and_leaves_a_foreign_veth_alone(name: str, message: str) -> None:
    for link in ("weave type bridge", "lan type bridge", "vethwebllan type veth"):
        run(f"ip link add {link}")
    assert message in bridge_link.try_join("weave", name)
    bridge_link.remove_all()
    assert veths() == {"vethwebllan": None}
