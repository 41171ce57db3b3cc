"""Tests the names and the format of the Prometheus metrics, on which dashboards depend."""

from dataclasses import replace

from adapters.agent.http.metrics import Metrics
from core.dns.outcome import Outcome
from core.dns.status import DnsServerStatus
from core.health.diagnostic import warning
from core.health.drop_counters import Counters
from core.health.problems import Problem
from core.mesh.status import OURSELF, ConnectionStatus
from core.mesh.transports.path_changes import PathCounts
from tests.unit.adapters.agent.http.sample_hosts import snapshot


def test_metrics_keep_the_names_and_format_of_weave_net() -> None:
    status = snapshot()
    lines = Metrics().text(status, (), Counters()).decode().splitlines()
    assert 'weave_connections{encryption="",state="established",type="fastdp"} 1' in lines
    assert 'weave_connections{encryption="yes",state="established",type="fastdp"} 0' in lines
    others = [line for line in lines if line.startswith("weave_connections") and "established" not in line]
    assert others == [
        'weave_connections{encryption="",state="failed",type="unknown"} 1',
        'weave_connections{encryption="yes",state="failed",type="unknown"} 0',
    ], "the other states have no series"
    assert not [line for line in lines if line.endswith(".0")], "scripts compare numbers as text"
    assert 'weave_ips{state="local-used"} 1' in lines
    assert "weave_max_ips 256" in lines
    assert "weave_connection_terminations_total 0" in lines
    assert "weave_ipam_unreachable_count 0" in lines


def test_a_host_without_connections_has_series_for_established_ones_only() -> None:
    status = snapshot()
    text = Metrics().text(replace(status, mesh=replace(status.mesh, connections=())), (), Counters()).decode()
    lines = [line for line in text.splitlines() if line.startswith("weave_connections")]
    assert ['state="established"' in line and line.endswith(" 0") for line in lines] == [True] * 6


def test_connection_to_self_is_not_counted_as_failed_in_metrics() -> None:
    status = snapshot()
    own = ConnectionStatus("10.0.0.5:6783", True, "failed", None, "", f"{OURSELF}, will not retry", (), None)
    own = replace(own, code=Problem.OWN_ADDRESS)
    text = Metrics().text(replace(status, mesh=replace(status.mesh, connections=(own,))), (), Counters()).decode()
    assert 'state="failed"' not in text


def test_problems_are_counted_by_kind_and_warnings_are_no_alarms() -> None:
    problems = [warning(Problem.CONTAINER_UNHEALTHY, "containers", name) for name in ("one", "two")]
    lines = Metrics().text(replace(snapshot(), problems=tuple(problems)), problems, Counters()).decode().splitlines()
    assert 'weave_problems{check="containers",kind="container-unhealthy",level="warning"} 2' in lines
    assert "weave_alarms 0" in lines


def test_forwarded_dns_queries_are_counted_by_outcome() -> None:
    status = replace(snapshot(), server=DnsServerStatus((), (), forwarded=((Outcome.NO_RESPONSE, 3),)))
    lines = Metrics().text(status, (), Counters()).decode().splitlines()
    assert 'weave_dns_forwarded_queries_total{outcome="no_response"} 3' in lines


def test_path_changes_are_counted_by_peer_and_kind() -> None:
    status = snapshot()
    status = replace(status, path_changes={status.mesh.peers[-1].peer: PathCounts(lost=2, restored=1)})
    lines = Metrics().text(status, (), Counters()).decode().splitlines()
    samples = [line for line in lines if line.startswith("weave_peer_path_changes_total{")]
    assert {line.split('"')[1]: line.split()[-1] for line in samples} == {"lost": "2", "restored": "1", "moved": "0"}


def test_counters_that_were_not_read_have_no_series() -> None:
    def deaths(counters: Counters) -> list[str]:
        lines = Metrics().text(snapshot(), (), counters).decode().splitlines()
        return [line.split()[1] for line in lines if line.startswith("weave_sleeve_deaths_total")]

    assert deaths(Counters()) == ["0"]
    assert deaths(Counters(problem="timed out")) == []
    assert deaths(Counters(sleeve_deaths=3, problem="nft is missing")) == ["3"]
