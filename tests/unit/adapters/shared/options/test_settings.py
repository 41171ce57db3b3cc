"""Tests parsing the options of `weave launch`, and their compatibility with Weave Net."""

from pathlib import Path

import pytest

from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError
from adapters.shared.peer_name import derived_peer_name
from core.config import TARGETS_MAX, SeedMode
from core.ipam.address_range import universe_of

NAME = ("--name", "7e:21:4a:70:2f:45")


def test_default_settings_match_those_of_weave_net(tmp_path: Path) -> None:
    settings = parse(NAME, {"WEAVE_DATA_DIR": str(tmp_path)})
    config = settings.config
    assert (config.port, config.mtu, config.bridge, config.connection_limit) == (6783, 1376, "weave", 200)
    assert config.universe == universe_of("10.32.0.0/12")
    assert config.default_subnet == ()
    assert config.seed == SeedMode("consensus")
    assert config.discovery
    assert (settings.http, settings.status, settings.metrics) == ("127.0.0.1:6784", "127.0.0.1:6782", "")
    assert settings.range_is_default
    assert settings.data == tmp_path


def test_command_line_options_override_environment_variables() -> None:
    env = {"WEAVE_PORT": "7000", "WEAVE_MTU": "1400", "WEAVE_HTTP_ADDR": "127.0.0.1:9"}
    assert parse(NAME, env).config.port == 7000
    settings = parse((*NAME, "--port", "8000", "--mtu", "1450", "--http-addr", ""), env)
    assert (settings.config.port, settings.config.mtu, settings.http) == (8000, 1450, "")


def test_history_size_defaults_to_64_mib_and_accepts_zero_but_not_negatives() -> None:
    assert parse(NAME, {}).history_size_max == 64 * 1024 * 1024
    assert parse((*NAME, "--history-size", "0"), {}).history_size_max == 0
    with pytest.raises(SettingsError, match="--history-size: -1 is not a number from 0 to 4096"):
        parse((*NAME, "--history-size=-1"), {})


def test_peers_and_options_may_be_mixed() -> None:
    config = parse((*NAME, "one", "--no-discovery", "two:7000", "--nickname", "n"), {}).config
    assert config.targets == ("one", "two:7000")
    assert not config.discovery
    assert config.nickname == "n"


def test_peer_list_longer_than_the_limit_is_rejected() -> None:
    peers = [f"h{number}" for number in range(TARGETS_MAX + 1)]
    assert len(parse((*NAME, *peers[1:]), {}).config.targets) == TARGETS_MAX
    with pytest.raises(SettingsError, match="4097 peers: the limit is 4096"):
        parse((*NAME, *peers), {})


def test_empty_ipalloc_range_disables_ipam() -> None:
    assert parse((*NAME, "--ipalloc-range", ""), {}).config.universe is None


def test_flags_that_disable_optional_components_are_accepted() -> None:
    parse((*NAME, "--no-dns", "--without-dns", "--plugin=false", "--proxy=false", "--no-restart"), {})


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("--resume", "peer"), "initial peer list in conjunction with --resume"),
        (("peer", "a:b:c"), 'invalid peer name "a:b:c", should be host'),
        (("--nickname", "a\nb"), "printable"),
        (("--nickname", "a" * 65), "printable"),
        (("--weave-bridge", "a" * 16), "up to 15 bytes"),
        (("--weave-bridge", "a/b"), "without '/'"),
        (("--weave-bridge", ""), "up to 15 bytes"),
        (("--http-addr", "127.0.0.1:99999"), "neither HOST:PORT nor a path"),
        (("--status-addr", "/run/status.sock"), "not HOST:PORT"),
        (("--metrics-addr", "6782"), "not HOST:PORT"),
        (("--ipalloc-range", "10.32.0.1/12"), "bits after network prefix"),
        (("--ipalloc-range", "nonsense"), "--ipalloc-range"),
        (("--ipalloc-range", "10.0.0.0/31"), "no room"),
        (("--ipalloc-range", "fd00::/127"), "/126 is the smallest"),
        (("--ipalloc-range", "10.0.0.0/8,10.0.0.0/12"), "both IPv4"),
        (("--ipalloc-range", "10.0.0.0/8,fd00::/64,fd01::/64"), "both IPv6"),
        (("--ipalloc-range", "10.0.0.0/8,"), "--ipalloc-range"),
        (("--ipalloc-range", "fd00::1/64"), "bits after network prefix"),
        (("--ipalloc-range", "fe80::/64"), "use a subnet of fd00::/8"),
        (("--ipalloc-range", "::/0"), "use a subnet of fd00::/8"),
        (("--ipalloc-range", "::ffff:10.0.0.0/112"), "IPv4-mapped addresses"),
        (("--ipalloc-default-subnet", "fd00::/64"), "does not overlap with allocation range"),
        (("--ipalloc-range", "", "--ipalloc-default-subnet", "10.0.0.0/24"), "specified without --ipalloc-range"),
        (("--ipalloc-range", "", "--ipalloc-init", "observer"), "specified without --ipalloc-range"),
        (("--ipalloc-default-subnet", "192.168.0.0/24"), "does not overlap with allocation range"),
        (("--ipalloc-init", "nonsense"), "unknown mode: nonsense"),
        (("--ipalloc-init", "seed="), "seed mode requires peer name list"),
        (("--ipalloc-init", "consensus=x"), "bad consensus parameter: x"),
        (("--ipalloc-init", "observer=1"), "observer mode takes no parameter"),
        (("--port", "0"), "--port"),
        (("--port", "65535"), "--port"),
        (("--mtu", "100"), "--mtu"),
        (("--mtu", "1279", "--ipalloc-range", "10.0.0.0/8,fd00::/64"), "not a number from 1280"),
        (("--conn-limit", "-1"), "--conn-limit"),
        (("--record-limit", "0"), "--record-limit"),
        (("--nonsense",), "--nonsense"),
        (("--trusted-subnets", "10.0.0.0"), "Unable to parse trusted subnets: invalid CIDR address: 10.0.0.0"),
        (("--trusted-subnets", "10.0.0.0/8,x/9"), "Unable to parse trusted subnets: invalid CIDR address: x/9"),
        (("--trusted-subnets", "10.0.0.0/33"), "invalid CIDR address: 10.0.0.0/33"),
        (("--trusted-subnets", "10.0.0.0/8,"), "invalid CIDR address: "),
    ],
)
def test_invalid_option_is_rejected_with_a_specific_message(args: tuple[str, ...], message: str) -> None:
    with pytest.raises(SettingsError) as error:
        parse((*NAME, *args), {})
    assert message in str(error.value)


def test_a_password_from_any_source_enables_encryption() -> None:
    assert not parse(NAME, {}).config.has_password
    assert not parse((*NAME, "--password", ""), {"WEAVE_PASSWORD": ""}).config.has_password
    assert parse((*NAME, "--password", "hunter2"), {}).config.has_password
    assert parse(NAME, {"WEAVE_PASSWORD": "hunter2"}).config.has_password
    assert parse((*NAME, "--password="), {"WEAVE_PASSWORD": "hunter2"}).config.has_password, "as in Weave Net"
    assert parse(NAME, {}, has_password=True).config.has_password


def test_settings_do_not_hold_the_password() -> None:
    assert "hunter2" not in repr(parse((*NAME, "--password", "hunter2"), {"WEAVE_PASSWORD": "hunter2"}))


def test_trusted_subnets_are_masked_and_deduplicated() -> None:
    assert parse(NAME, {}).config.trusted == ()
    args = (*NAME, "--trusted-subnets", "10.1.2.3/8,192.168.0.0/24,10.0.0.0/8,fd00:1::7/48")
    assert parse(args, {}).config.trusted == ("10.0.0.0/8", "192.168.0.0/24", "fd00:1::/48")


def test_derived_peer_name_is_a_stable_locally_administered_unicast_mac(tmp_path: Path) -> None:
    name = derived_peer_name(tmp_path)
    assert name == derived_peer_name(tmp_path)
    first = int(name[:2], 16)
    assert first & 0b11 == 0b10, "locally administered and unicast"


def test_dual_stack_ipalloc_range_may_list_ipv6_first() -> None:
    args = ("--ipalloc-range", "fd00:10:32::/64,10.32.0.0/12", "--ipalloc-default-subnet", "10.32.5.0/24")
    config = parse((*NAME, *args), {}).config
    assert str(config.universe) == "10.32.0.0/12,fd00:10:32::/64"
    assert [str(subnet) for subnet in config.subnets] == ["10.32.5.0/24", "fd00:10:32::/64"]


def test_network_range_has_a_default_and_may_overlap_the_allocation_range() -> None:
    assert parse(NAME, {}).config.network_range == "10.48.0.0/12"
    assert parse((*NAME, "--network-range", "172.30.0.0/22"), {}).config.network_range == "172.30.0.0/22"
    # Only a network that needs the range is refused, so that no upgrade fails.
    assert parse((*NAME, "--ipalloc-range", "10.0.0.0/8"), {}).config.network_range == "10.48.0.0/12"


@pytest.mark.parametrize(
    "text", ["10.48.0.0", "10.48.0.1/12", "10.48.0.0/23", "fd00::/48", "10.48.0.0/12,fd00::/64", "224.0.0.0/8", "x"]
)
def test_network_range_must_be_one_ipv4_range_with_room_for_a_network(text: str) -> None:
    with pytest.raises(SettingsError, match="--network-range"):
        parse((*NAME, "--network-range", text), {})


def test_backup_relay_is_off_unless_it_is_set() -> None:
    assert not parse(NAME, {}).config.is_backup_relay
    assert parse((*NAME, "--backup-relay"), {}).config.is_backup_relay
