"""Tests which states count as an outage of this host or of a Compose project."""

from dataclasses import replace

import pytest

from adapters.agent.http.outages import Health, host_health
from core.events import DialFailed, LinkUp
from core.facts.keys import container_key, link_key, local_container_key
from core.facts.types import ContainerRecord, LinkRecord, LocalContainerRecord, gone, put
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.ipam.allocation.pending_reasons import Obstacle
from core.ipam.status import PendingStatus
from core.kernel.objects import Bridge, ContainerVeth, VxlanPort
from core.kernel.reconciler import FailingOperation
from core.membership.lock.status import MembershipStatus, MemberStatus
from core.mesh.status import ConnectionStatus
from core.types import HostPort, Instant, LinkId
from core.views.problem_list import all_problems, list_problems
from core.views.projects.view import problems_by_project, project_view
from core.views.status import Status
from tests.unit.core.playbook import Playbook, config
from tests.unit.core.views.history import past_of
from tests.unit.core.views.statuses import failed, link, status_with
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts

DISCOVERED = failed("refused", Problem.WRONG_PASSWORD)
NAMED = replace(DISCOVERED, named_as="server")


def failures(status: Status, hosts: Hosts | None = None) -> list[str]:
    return list(host_health(status, past_of(hosts or Hosts()).context.facts, list_problems(status)).failures)


@pytest.mark.parametrize(
    ("problem", "expected"),
    [
        (alarm(Problem.JOURNAL_UNWRITABLE, "full"), ["attach"]),
        (alarm(Problem.DNS_RELAY, "no nftables"), ["resolve"]),
        (alarm(Problem.HOST_REVOKED, "revoked"), ["join"]),
        (alarm(Problem.RESET_INCOMPLETE, "has left"), ["join"]),
        (alarm(Problem.KUBERNETES_CNI, "no hostPort", subject="pod"), []),
        (alarm(Problem.ADDRESS_CONFLICT, "every host reports this"), []),
        (alarm(Problem.NETWORK_FULL, "others cannot join"), []),
    ],
)
def test_only_alarms_that_stop_this_host_are_outages(problem: ReportedProblem, expected: list[str]) -> None:
    assert failures(replace(status_with(), problems=(problem,))) == expected


@pytest.mark.parametrize(
    ("lacking", "expected"), [(Bridge, ["attach"]), (VxlanPort, ["forward"]), (ContainerVeth, []), (None, [])]
)
def test_only_lasting_failures_of_shared_kernel_objects_are_outages(lacking: type | None, expected: list[str]) -> None:
    assert failures(replace(status_with(), kernel=(FailingOperation("a", "b", "", 1, lacking=lacking),))) == expected


@pytest.mark.parametrize(("obstacle", "expected"), [(Obstacle.FULL, ["attach"]), (Obstacle.PROBING, [])])
def test_waiting_for_an_address_is_an_outage_if_it_needs_an_operator(obstacle: Obstacle, expected: list[str]) -> None:
    status, wait = status_with(), PendingStatus("web", (), False, "why", obstacle)
    assert failures(replace(status, ipam=replace(status.ipam, pending=(wait,)))) == expected


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([NAMED], ["join"]),
        ([replace(NAMED, code=Problem.NOT_ADMITTED)], ["join"]),
        ([DISCOVERED, replace(DISCOVERED, address="10.0.0.6:6783")], ["join"]),
        ([DISCOVERED], []),
        ([NAMED, link("fastdp", "")], []),
        ([replace(NAMED, code=Problem.CONNECT_TIMEOUT)], []),
        ([failed("a stranger", Problem.WRONG_PASSWORD, port) for port in (40000, 40001)], []),
    ],
)
def test_only_the_outsider_is_rejected(lines: list[ConnectionStatus], expected: list[str]) -> None:
    assert failures(status_with(*lines)) == expected


def test_member_that_refuses_its_only_target_is_not_rejected() -> None:
    status = status_with(replace(NAMED, code=Problem.NOT_ADMITTED))
    lock = MembershipStatus(True, (MemberStatus(status.config.peer, "key", "", False),))
    assert failures(replace(status, membership=lock)) == []


def test_link_without_traffic_is_an_outage_only_if_the_neighbour_is_up_and_the_only_one() -> None:
    hosts, blocked = Hosts(), replace(link("", "nothing arrives", Problem.SLEEVE_BLOCKED), peer=BOB)

    def with_links(*lines: ConnectionStatus) -> list[str]:
        status = past_of(hosts).describe()
        return failures(replace(status, mesh=replace(status.mesh, connections=lines)), hosts)

    assert with_links(blocked) == []
    hosts.link(ANN, BOB, "")
    assert with_links(blocked) == ["forward"]
    assert with_links(blocked, link("fastdp", "")) == []
    assert with_links(replace(blocked, path_codes=(Problem.NOT_PROBED,))) == []


def shop(hosts: Hosts) -> Health:
    past = past_of(hosts)
    status, facts = past.describe(), past.context.facts
    projects = project_view(status, facts)
    problems = problems_by_project(projects, all_problems(status, facts), ANN)
    return Health(dict(projects.by_name["shop"].failures), problems["shop"])


def amend(hosts: Hosts, name: str, **fields: object) -> None:
    key = container_key(f"id-{name}")
    hosts.publish(BOB, put(key, replace(past_of(hosts).context.facts.get(BOB, key, ContainerRecord), **fields)))


def test_project_needs_one_ready_replica_of_each_service() -> None:
    hosts = Hosts()
    hosts.run(BOB, "shop-web-1", "10.32.0.1", state="unhealthy")
    hosts.run(CAT, "shop-web-2", "10.32.0.2")
    hosts.run(BOB, "blog-web-1", "10.32.0.3", state="unhealthy")
    assert shop(hosts).failures == {}
    assert [problem.subject for problem in shop(hosts).problems] == ["shop-web-1"]
    hosts.publish(CAT, gone(link_key(BOB), LinkRecord))
    assert shop(hosts).failures == {"web": "no replica is ready: unhealthy, unreachable"}
    assert [problem.subject for problem in shop(hosts).problems] == ["cat", "shop-web-1"]


def test_project_needs_its_own_dependencies_which_may_have_completed() -> None:
    hosts = Hosts()
    hosts.run(BOB, "shop-web-1", "10.32.0.1")
    hosts.run(BOB, "blog-Init.db-1", "10.32.0.2")
    amend(hosts, "shop-web-1", needs=("init.db.weave.local.",))
    assert shop(hosts).failures == {"init.db": "it is missing, and web depends on it"}
    hosts.publish(BOB, put(local_container_key("id"), LocalContainerRecord("init", "shop", "Init.db", ())))
    assert shop(hosts).failures == {}, "it may be on the host's network"
    hosts.run(BOB, "shop-Init.db-1", state="stopped")
    assert list(shop(hosts).failures) == ["Init.db"]
    amend(hosts, "shop-Init.db-1", has_succeeded=True)
    assert shop(hosts).failures == {}


def test_rejection_lasts_while_the_next_attempt_waits_for_admission() -> None:
    host = Playbook(config(targets=("192.0.2.1",)))
    host.start()
    host.happens(DialFailed("192.0.2.1", "the network is locked", Problem.NOT_ADMITTED))
    host.happens(LinkUp(LinkId(1), remote=HostPort("192.0.2.1", 6783), outbound=True, target="192.0.2.1"))
    status = host.replica.describe(Instant(host.now_ms, 0))
    assert [line.state for line in status.mesh.connections] == ["pending"]
    assert failures(status) == ["join"]
