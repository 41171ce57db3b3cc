"""Tests the formats of the status text, the JSON report and the metrics, which scripts and dashboards parse."""

import json
from dataclasses import replace

import pytest

from adapters.agent.http import status_text
from adapters.agent.http.metrics import Metrics
from adapters.agent.http.report import report
from adapters.agent.http.service_text import services_text
from adapters.agent.part import Entry
from core.config import SeedMode
from core.effects import Answer, Ok
from core.events import Allocate, Claim, Command, CommandReceived, Prime
from core.facts.keys import endpoint_key, peer_key
from core.facts.types import EndpointRecord, PeerRecord, put
from core.health.diagnostic import alarm
from core.health.drop_counters import Counters
from core.health.problems import Problem
from core.ipam.address_range import universe_of
from core.ipam.status import PendingStatus
from core.services.status import EndpointStatus, ServiceStatus
from core.types import Instant, RequestId, address_of
from core.version import VERSION
from crdt.fact import Origin
from tests.unit.adapters.agent.http.sample_hosts import snapshot
from tests.unit.core.busy_host import BusyHost
from tests.unit.core.playbook import HIGH, ME, Playbook, config, of

STATUS = f"""\
        Version: {VERSION} (version check update disabled)

        Service: router
       Protocol: weavenet 2..2
           Name: 02:00:00:00:00:05(me)
     Encryption: disabled
  PeerDiscovery: enabled
        Targets: 1
    Connections: 2 (1 established, 1 failed)
          Peers: 1 (with 1 pending connections)
 TrustedSubnets: none

        Service: ipam
         Status: ready
          Range: 10.32.0.0/24
  DefaultSubnet: 10.32.0.0/24

        Service: dns
         Domain: weave.local.
            TTL: 1
        Entries: 0
"""


def test_status_text_matches_the_format_that_scripts_parse() -> None:
    assert status_text.status_text(snapshot()) == STATUS


def test_status_and_report_include_component_entries_and_readiness() -> None:
    proxy = Entry((("Service", "proxy"), ("Address", "unix:///w.sock")), "Proxy", {"Addresses": ["unix:///w.sock"]})
    assert "Service: proxy\n        Address: unix:///w.sock\n" in status_text.status_text(snapshot(), [proxy])
    document = report(snapshot(), Counters(), [proxy], is_ready=False)
    assert document["Proxy"] == {"Addresses": ["unix:///w.sock"]}
    assert document["Ready"] is False


def test_status_connections_prints_one_line_per_connection() -> None:
    first, second = status_text.connections_text(snapshot()).splitlines()
    expected = f"<- 10.0.0.9:6783         established unencrypted fastdp {HIGH}(n9) encrypted=false mtu=1376"
    assert first == expected
    assert second.startswith(
        "-> 10.0.0.7:6783         failed      dial tcp 10.0.0.7: no route to host, retry: 2023-11-14 "
    )


def test_status_peers_targets_and_ipam_have_the_expected_format() -> None:
    status = snapshot()
    link = f"   <- 10.0.0.9:6783         {HIGH + '()':<37} pending"
    assert status_text.peers_text(status) == f"{ME}(me)\n{link}\n"
    assert status_text.targets_text(status) == "10.0.0.7\n"
    assert status_text.ipam_text(status) == f"{ME + '(me)':<37}      256 IPs (100.0% of total) (1 active)\n"


def test_status_ipam_lists_pending_allocations_alarms_and_conflicts() -> None:
    status = snapshot()
    assert status.ipam is not None
    waits = (PendingStatus("web", ("10.32.0.0/24",), False, "no free address: wait for h2"),)
    ipam = replace(
        status.ipam,
        pending=waits,
        problems=(
            alarm(Problem.PEER_REMOVAL, "h3 is removing h2"),
            alarm(Problem.ADDRESS_CONFLICT, "10.32.0.9 is used by two"),
        ),
    )
    assert status_text.ipam_text(replace(status, ipam=ipam)).splitlines()[1:] == [
        "",
        "web is waiting for 10.32.0.0/24: no free address: wait for h2",
        "h3 is removing h2",
        "10.32.0.9 is used by two",
    ]
    no_ring = replace(status.ipam, owners=())
    assert status_text.ipam_text(replace(status, ipam=no_ring)) == "", "the output is empty while there is no ring"
    waiting = replace(no_ring, pending=waits)
    assert (
        status_text.ipam_text(replace(status, ipam=waiting))
        == "web is waiting for 10.32.0.0/24: no free address: wait for h2\n"
    )


def test_report_has_the_fields_that_templates_reference() -> None:
    document = json.loads(json.dumps(report(snapshot(), Counters())))
    assert document["Router"]["Name"] == ME
    assert document["Router"]["Targets"] == ["10.0.0.7"]
    assert document["Router"]["Connections"][0]["State"] == "established"
    assert document["Router"]["Peers"][0]["Connections"][0]["Name"] == HIGH
    assert document["IPAM"]["RangeNumIPs"] == 256
    assert document["IPAM"]["ActiveIPs"] == 1
    assert document["IPAM"]["Entries"][0]["Token"] == "10.32.0.0"
    assert document["DNS"]["Domain"] == "weave.local."
    assert "Proxy" not in document, "disabled components are omitted"


def test_encryption_and_trusted_subnets_are_shown() -> None:
    status = snapshot()
    config = replace(status.config, has_password=True, trusted=("10.0.0.0/8", "192.168.0.0/24"))
    encrypted = replace(status, config=config)
    lines = [line.strip() for line in status_text.status_text(encrypted).splitlines()]
    assert "Encryption: enabled" in lines
    assert "TrustedSubnets: 10.0.0.0/8, 192.168.0.0/24" in lines
    router = report(encrypted, Counters())["Router"]
    assert (router["Encryption"], router["TrustedSubnets"]) == (True, ["10.0.0.0/8", "192.168.0.0/24"])


def test_drop_counters_appear_by_reason_in_report_and_metrics() -> None:
    counters = Counters({"loop": 3}, {"input": 2}, {"datagrams not authentic": 7}, 1, "nft: is not installed")
    assert report(snapshot(), counters)["Weavenet"]["Dropped"] == {
        "ESP": {},
        "Programs": {"loop": 3},
        "Guard": {"input": 2},
        "Sleeve": {"datagrams not authentic": 7},
        "SleeveDeaths": 1,
        "Trouble": "nft: is not installed",
    }
    lines = Metrics().text(snapshot(), (), counters).decode().splitlines()
    assert 'weave_datapath_drops_total{reason="loop"} 3' in lines
    assert 'weave_guard_drops_total{hook="input"} 2' in lines
    assert 'weave_sleeve_events_total{what="datagrams not authentic"} 7' in lines
    assert "weave_sleeve_deaths_total 1" in lines
    counters = Counters(translated_connections=5, established_connections=3, moved_ports=2)
    metric_lines = Metrics().text(snapshot(), (), counters).decode().splitlines()
    assert "weave_established_connections 3" in metric_lines
    assert "weave_translated_connections 5" in metric_lines
    assert "weave_moved_ports_total 2" in metric_lines


def test_dual_stack_ranges_are_reported_separately_with_exact_counts() -> None:
    playbook = Playbook(config(universe=universe_of("10.32.0.0/24,fd00::/64")))
    playbook.start()
    playbook.happens(CommandReceived(RequestId(1), Allocate("c1", "")))
    playbook.happens(CommandReceived(RequestId(2), Allocate("c2", "fd00::/64")))
    status = playbook.replica.describe(Instant(playbook.now_ms, 0))
    assert "          Range: 10.32.0.0/24,fd00::/64\n" in status_text.status_text(status)
    assert status_text.ipam_text(status).splitlines() == [
        f"{ME + '(me)':<37}      256 IPs (100.0% of 10.32.0.0/24) (1 active)",
        f"{ME + '(me)':<37}     2^64 IPs (100.0% of fd00::/64) (2 active)",
    ]
    document = json.loads(json.dumps(report(status, Counters())))
    assert document["IPAM"]["RangeNumIPs"] == str(256 + (1 << 64)), "a string, because JavaScript would round it"
    assert [entry["Size"] for entry in document["IPAM"]["Entries"]] == [256, str(1 << 64)]
    assert document["Weavenet"]["Ranges"][1] == {
        "Range": "fd00::/64",
        "DefaultSubnet": "fd00::/64",
        "NumIPs": str(1 << 64),
        "ActiveIPs": 2,
        "FreeIPs": str((1 << 64) - 2),
        "Owners": [{"Peer": ME, "NumIPs": str(1 << 64), "ActiveIPs": 2}],
    }
    lines = Metrics().text(status, (), Counters()).decode().splitlines()
    assert 'weave_range_ips{range="10.32.0.0/24",state="local-free"} 255' in lines
    assert 'weave_range_ips{range="fd00::/64",state="local-used"} 2' in lines
    assert "weave_ipam_unreachable_percentage 0" in lines


UNIVERSE = universe_of("10.32.0.0/24")
ALLOCATE = Allocate("c1", "")


def ipam_block(playbook: Playbook) -> str:
    """Return the IPAM section of `weave status`, exactly as it is printed."""
    text = status_text.status_text(playbook.replica.describe(Instant(playbook.now_ms, 0)))
    start = text.index("        Service: ipam\n")
    return text[start : text.index("\n\n", start) + 1]


def expected_block(state: str, universe: str = "10.32.0.0/24") -> str:
    return (
        f"        Service: ipam\n         Status: {state}\n          Range: {universe}\n  DefaultSubnet: {universe}\n"
    )


@pytest.mark.parametrize(
    ("seed", "commands", "state"),
    [
        (SeedMode("consensus", count=3), (), "idle"),
        (SeedMode("consensus", count=3), (ALLOCATE,), "awaiting consensus (quorum: 2, known: 1)"),
        (SeedMode("consensus", count=5), (Prime(),), "awaiting consensus (quorum: 3, known: 1)"),
        (SeedMode("consensus", count=1), (Prime(),), "ready"),
        (SeedMode("observer"), (), "idle"),
        (SeedMode("observer"), (ALLOCATE,), "priming"),
        (SeedMode("observer"), (Prime(),), "priming"),
        (SeedMode("seed", (ME,)), (), "ready"),
        (SeedMode("seed", (ME,)), (ALLOCATE,), "ready"),
        (SeedMode("seed", (ME,)), (Claim("c0", "10.32.0.1/30"), Allocate("c1", "10.32.0.0/30")), "ready"),
        (
            SeedMode("seed", (ME,)),
            tuple(Allocate(f"c{number}", "10.32.0.0/30") for number in range(3)),
            "waiting for IP(s) to become available",
        ),
        (
            SeedMode("seed", (HIGH,)),
            (ALLOCATE,),
            "all IP ranges owned by unreachable peers - use 'rmpeer' if they are dead",
        ),
    ],
)
def test_ipam_status_uses_the_wording_of_weave_net(seed: SeedMode, commands: tuple[Command, ...], state: str) -> None:
    playbook = Playbook(config(universe=UNIVERSE, seed=seed))
    playbook.start()
    for number, command in enumerate(commands, 1):
        playbook.happens(CommandReceived(RequestId(number), command))
    assert ipam_block(playbook) == expected_block(state)


def test_prime_returns_an_empty_response_only_once_the_ring_exists() -> None:
    waiting = Playbook(config(universe=UNIVERSE, seed=SeedMode("consensus", count=3)))
    waiting.start()
    assert of(waiting.happens(CommandReceived(RequestId(1), Prime())), Answer) == []
    ready = Playbook(config(universe=UNIVERSE, seed=SeedMode("seed", (ME,))))
    ready.start()
    assert of(ready.happens(CommandReceived(RequestId(1), Prime())), Answer) == [Answer(RequestId(1), Ok(""))]


def test_changed_ip_range_starts_idle_and_the_old_range_keeps_its_leases() -> None:
    playbook = Playbook(config(universe=UNIVERSE, seed=SeedMode("consensus", count=1)))
    playbook.start()
    playbook.happens(CommandReceived(RequestId(1), ALLOCATE))
    assert ipam_block(playbook) == expected_block("ready")
    cases = ((universe_of("10.40.0.0/24"), "idle"), (UNIVERSE, "ready"))
    for universe, state in cases:
        streams = tuple(playbook.replica.store.delta_for(origin, 0) for origin in playbook.replica.store.origins())
        playbook = Playbook(config(universe=universe, seed=SeedMode("consensus", count=3)), streams)
        playbook.start()
        assert ipam_block(playbook) == expected_block(state, str(universe))
    assert [str(cidr) for cidr in playbook.replica.allocator.held("c1")] == ["10.32.0.1/24"]


def test_services_appear_in_status_report_and_metrics() -> None:
    healthy = EndpointStatus(address_of("10.32.0.7"), 80, ME, "")
    unhealthy = EndpointStatus(address_of("10.32.0.8"), 80, ME, "connection refused")
    web = ServiceStatus("web", "export", "tcp", 80, (), ("web:80",), "tcp", (healthy, unhealthy), "", 7)
    lost = replace(web, name="lost", endpoints=(), problem="nothing answers")
    status = replace(snapshot(), services=(lost, web))
    block = (
        "        Service: services\n       Services: 2\n      Endpoints: 1\n        Trouble: lost: nothing answers\n"
    )
    assert status_text.status_text(status) == f"{STATUS}\n{block}"
    services = report(status, Counters())["Weavenet"]["Services"]
    assert [(service["Name"], [item["Address"] for item in service["Endpoints"]]) for service in services] == [
        ("lost", []),
        ("web", ["10.32.0.7", "10.32.0.8"]),
    ]
    metrics = Metrics().text(status, (), Counters()).decode()
    for line in ("weave_services 2", "weave_services_silent 1", "weave_service_endpoints 1"):
        assert f"\n{line}\n" in metrics


def test_control_characters_in_peer_nicknames_are_replaced_in_status_output() -> None:
    host = BusyHost()
    record = PeerRecord("evil\x1b]0;owned\x07\n02:00:00:00:00:77(made up)", "1", 6783, 0)
    host.hears(Origin(HIGH, 1), [put(peer_key(), record)])
    endpoint = EndpointRecord("api", "api:81", address_of("10.32.0.9"), 24, 81, 1)
    host.hears(Origin(HIGH, 1), [put(endpoint_key("api", "api:81", endpoint.address, 81), endpoint)])
    status = host.book.replica.describe(Instant(host.book.now_ms, 0))
    for text in (status_text.peers_text(status), status_text.ipam_text(status), services_text(status)):
        assert all(line.isprintable() for line in text.splitlines())
        assert not any(line.startswith("02:00:00:00:00:77") for line in text.splitlines())
    assert "evil?]0;owned??02:00:00:00:00:77(made up)" in status_text.peers_text(status)


def test_networks_precede_the_ip_range_which_a_terminal_omits_while_unused() -> None:
    named = {"shop_default": ("10.57.68.0/22",)}
    piped = status_text.status_text(snapshot(), (), named)
    assert piped.index("Network: shop_default (10.57.68.0/22)") < piped.index("Range: ")
    assert "Range: " not in status_text.terminal_text(snapshot(), (), named)
    assert "Range: " in status_text.terminal_text(snapshot(), (), {**named, "weave": ("10.32.0.0/12",)})
