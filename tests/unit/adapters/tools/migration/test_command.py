"""Tests the decisions of `weave import`, using output that was recorded from Weave Net 2.8.1."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.command.common import UsageError
from adapters.shared.command_line import Failure
from adapters.shared.options.settings import parse
from adapters.shared.weave_net import firewall
from adapters.shared.weave_net.report import parse_report
from adapters.shared.weave_net.router_options import RouterOptions, identity_options
from adapters.tools.migration import command, gateway
from core.membership.migration import HANDOVER_MS, RETAIN_MS, OldPeer, RetainedRecords, conflicting_routers, remaining
from core.types import address_of

RECORDED = Path(__file__).parents[4] / "docker" / "weave_net"
ARGUMENTS = json.loads((RECORDED / "router-arguments.json").read_text())


def recorded() -> dict:
    return json.loads((RECORDED / "report-host2.json").read_text())


def translated(*extra_args: str) -> list[str]:
    def host_path(path: str) -> str:
        return path.replace("/var/run/weave/etc", "/etc").replace("/home/weave/tls", "/etc/docker")

    return list(RouterOptions([*ARGUMENTS, *extra_args]).translated(host_path, ["172.17.0.1:53"]))


def test_migrated_host_keeps_its_peer_name_and_ranges() -> None:
    settings = parse([*identity_options(parse_report(recorded())), *translated(), "--docker-api="], {})
    config = settings.config
    assert (config.peer, config.nickname, config.fastdp) == ("4a:d9:88:27:5a:6a", "host2", False)
    ends = ("10.40.0.224", "10.40.1.0", "10.44.0.0", "10.48.0.0")
    assert [end for inherited in config.seed.inherited for end in inherited] == list(map(address_of, ends))
    assert settings.dns_server.host == "", "the agent must start before Docker has created its bridge"


@pytest.mark.parametrize(
    ("router_args", "expected"),
    [
        (["--without-dns", "--hostname-match", "-(.*)"], ["--without-dns", "--hostname-match=-(.*)"]),
        (["--proxy=false", "--plugin=0"], ["--proxy=false", "--plugin=false"]),
        (["--tlsverify", "--tlscert", "/home/weave/tls/cert.pem"], ["--tlsverify", "--tlscert=/etc/docker/cert.pem"]),
        (["-H", "tcp://0.0.0.0:12375"], ["-H=tcp://0.0.0.0:12375", "--no-detect-tls"]),
        (["--dns-listen-address=127.0.0.1:5353"], ["--dns-listen-address=127.0.0.1:5353"]),
        (["--no-discovery=false", "--password=secret", "--token", "t"], []),
    ],
)
def test_router_options_are_translated_to_equivalent_launch_options(
    router_args: list[str], expected: list[str]
) -> None:
    assert [arg for arg in translated(*router_args) if arg not in translated()] == expected


def test_a_router_that_cannot_be_migrated_is_refused() -> None:
    RouterOptions([*ARGUMENTS, "--awsvpc=false"]).check()
    with pytest.raises(Failure, match="--no-bridged-fastdp"):
        RouterOptions([*ARGUMENTS, "--no-bridged-fastdp"]).check()


def test_a_ring_entry_wraps_around_the_end_of_the_range() -> None:
    report = recorded()
    report["IPAM"]["Entries"] = [{"Token": "10.47.255.0", "Size": 512, "Peer": report["Router"]["Name"]}]
    args = identity_options(parse_report(report))
    assert args[-1] == "weave-net=10.32.0.0-10.32.0.255,10.47.255.0-10.47.255.255"


def test_a_host_that_relays_for_others_is_recognised() -> None:
    report = parse_report(recorded())
    host2, host1, _ = (peer.name for peer in report.peers)
    assert not report.cut_off_from(host1, without=host2)
    star = replace(
        report,
        connections=tuple(
            connection for connection in report.connections if host2 in (connection.source, connection.target)
        ),
    )
    assert [peer.label for peer in star.cut_off_from(host1, without=host2)] == ["host3"]
    assert sorted(gateway.addresses_of_others(report)) == ["192.0.2.1:6783", "192.0.2.3:6783"]


def test_a_router_that_has_just_stopped_is_not_connected() -> None:
    """Weave Net lists it, with its last connections, for about two seconds."""
    document = recorded()
    for peer in document["Router"]["Peers"]:
        peer["Connections"] = [connection for connection in peer["Connections"] if connection["NickName"] != "host3"]
    report = parse_report(document)
    host2, host1, host3 = report.peers
    assert not report.cut_off_from(host1.name, without=host2.name)
    assert (host1.is_connected, host3.is_connected, host3.label) == (True, False, "host3")


def test_a_router_whose_udp_is_blocked_is_connected() -> None:
    """It can still allocate addresses, so `--finish` must not treat it as dead."""
    document = recorded()
    for peer in document["Router"]["Peers"]:
        peer["Connections"] = [{**connection, "Established": False} for connection in peer["Connections"]]
    assert all(peer.is_connected for peer in parse_report(document).peers)


def test_the_peer_that_flushes_flows_is_not_a_host() -> None:
    document = recorded()
    peers, transient = document["Router"]["Peers"], {"Name": "02:77:65:61:76:65", "NickName": "weavenet-transient"}
    peers[0]["Connections"].append({**transient, "Address": "127.0.0.1:55476", "Established": False})
    peers.append(transient)
    assert parse_report(document) == parse_report(recorded())


def test_only_the_rules_of_weave_net_are_removed() -> None:
    users = [
        "-A FORWARD -s 198.51.100.0/24 -o weave -j ACCEPT",
        '-A INPUT -p tcp -m tcp --dport 6783 -m comment --comment "weave from the office" -j ACCEPT',
        "-A FORWARD -i weave -j WEAVE-AUDIT",
    ]
    recorded_rules = (RECORDED / "iptables-save.txt").read_text()
    saved = recorded_rules.replace("-A DOCKER-USER", "\n".join((":WEAVE-AUDIT - [0:0]", *users, "-A DOCKER-USER")))
    removals, without_users = (
        list(firewall.removals(text, bridge="weave", docker_bridge="docker0", port=6783))
        for text in (saved, recorded_rules)
    )
    assert removals == without_users
    deleted = [args[3] for args in removals if args[2] == "-D"]
    assert deleted == ["INPUT"] * 6 + ["FORWARD"] * 5 + ["POSTROUTING"]
    chains = sorted(args[3] for args in removals if args[2] == "-X")
    assert chains == ["WEAVE", *["WEAVE-CANARY"] * 3, "WEAVE-EXPOSE"]


def test_host_counts_as_unmigrated_until_it_is_a_member_and_its_range_is_claimed() -> None:
    moved = OldPeer("m", "moved", False, ((0, 10), (30, 31)))
    dead, observer = OldPeer("d", "dead", False, ((10, 20),)), OldPeer("o", "observer", True)
    running = OldPeer("r", "running", True, ((20, 30),))
    free = [(10, 31)]
    assert remaining((moved, dead, observer, running), free, ("m", "d", "r")) == (dead, observer, running)
    assert remaining((moved,), free, ("d", "r")) == (moved,), "another host has claimed the same addresses"
    assert not conflicting_routers((moved, dead, observer, running), free)
    after_rmpeer = replace(running, ranges=((0, 10), (20, 31)))
    assert conflicting_routers((dead, after_rmpeer), free) == (after_rmpeer,)


def test_vanished_dns_records_are_retained_for_a_while_and_deleted_ones_are_not() -> None:
    moving, deleted = ("moving.weave.local.", "10.32.0.1"), ("ended.weave.local.", "10.32.0.2")
    records = RetainedRecords()
    assert records.update([moving, deleted], (), (), 0) == (moving, deleted)
    assert records.update([], [deleted], (), RETAIN_MS - 1) == (moving,)
    assert records.update([], (), (), RETAIN_MS) == ()


def test_dns_record_of_a_migrated_host_is_retained_until_gossip_has_spread_the_original() -> None:
    moved, new = ("moved.weave.local.", "10.32.0.1"), ("new.weave.local.", "10.32.0.2")
    records = RetainedRecords()
    records.update([moved], (), (), 0)
    for now_ms in (1_000, 1_000 + HANDOVER_MS - 1):
        assert records.update([], (), [moved, new], now_ms) == (moved,)
    assert records.update([], (), [moved, new], 1_000 + HANDOVER_MS) == ()


@pytest.mark.parametrize(
    ("env", "expected"),
    [
        ({"DOCKER_HOST": "unix:///var/run/weave/weave.sock", "ORIG_DOCKER_HOST": ""}, {}),
        ({"DOCKER_HOST": "tcp://127.0.0.1:12375"}, {}),
        ({"DOCKER_HOST": "tcp://h:1", "ORIG_DOCKER_HOST": "unix:///d"}, {"DOCKER_HOST": "unix:///d"}),
        ({"DOCKER_HOST": "unix:///d"}, {"DOCKER_HOST": "unix:///d"}),
    ],
)
def test_import_bypasses_the_docker_proxy(env: dict[str, str], expected: dict[str, str]) -> None:
    command.bypass_proxy(env)
    assert env == expected


@pytest.mark.parametrize(
    "args", ["one", "--first --finish", "--finish host3", "--clean --dead a", "--revert --dead", "--clean --force"]
)
def test_invalid_step_arguments_are_a_usage_error(args: str) -> None:
    with pytest.raises(UsageError):
        command.run(args.split())
