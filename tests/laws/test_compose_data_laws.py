"""The rule of `weave compose-up`: a service never starts on other storage than it last used, unless that was forced.

A user types commands on three modelled hosts, in any order. The real plan and runner act on each. What is expected
comes from the model's own history of the database, and never from the product's files or evidence. The model
knows each machine by a letter, whatever its nickname and peer name are.

The only excuses are those that the manual lists under "What the command cannot know".
"""

import contextlib
import itertools
from dataclasses import dataclass, field, replace

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import Directories, HostPath, PathKind, Volume
from adapters.tools.compose.identity import translated
from adapters.tools.compose.plan import Plan, Request, plan_up, refuse_risks
from adapters.tools.compose.runner import Runner
from adapters.tools.compose.situation import Host, Image, Replica, Situation
from adapters.tools.compose.steps import CheckDriver, CheckFiles, PrepareGateway, RecordVersion
from adapters.tools.compose.stored import Contents
from tests.laws.compose_model import ANONYMOUS, NETWORK, ModelHost

pytestmark = pytest.mark.system
HOSTS = "abc"
LOST = "xyz"
"""The letters of the machines that others have replaced."""
NICKNAMES = (*HOSTS, "attic")
SOURCES = ("shop_data", "/shop/data", "/srv/db", "/etc/letsencrypt", "/shop/app.sqlite", ANONYMOUS)
PLACED = ("compose.yaml", "weave.yaml", "this host's file")
CHECKS = (CheckFiles, CheckDriver, PrepareGateway, RecordVersion)
"""These steps touch nothing that the model has."""
any_host = st.sampled_from(HOSTS)


@dataclass
class Memory:
    """What one host could have learned about the database when it last stored a placement."""

    placed_on: str = ""
    name: str = ""
    """What the database was called."""
    containers_on: set[str] = field(default_factory=set)

    def reletter(self, old: str, new: str) -> None:
        self.placed_on = self.placed_on.replace(old, new)
        self.containers_on = {at.replace(old, new) for at in self.containers_on}


class ThreeHosts(RuleBasedStateMachine):
    """The project has a database, whose name and storage change, and `web`, which has no data."""

    def __init__(self, source: str) -> None:
        super().__init__()
        self.first_source = source

    @initialize(first=st.sampled_from(("a", "a", "")), has_variable=st.booleans())
    def install(self, first: str, has_variable: bool) -> None:
        source = self.first_source
        self.db, self.sources, self.edits = "db", {"db": source, "web": ""}, 0
        self.peer_names = (f"7e:00:00:00:00:{number:02x}" for number in itertools.count())
        self.hosts = {name: self._new_machine(name, nickname=name) for name in HOSTS}
        self.memory = {name: Memory() for name in HOSTS}
        self.in_weave_yaml = dict.fromkeys(HOSTS, "")
        self.in_use: dict[str, str] = {}
        """The storage that the database last used, by host."""
        self.volumes: set[tuple[str, str]] = set()
        self.removed: set[str] = set()
        self.is_forced = self.is_plain_compose = False
        if first:
            # As with `DATA=/srv/live docker compose up -d`
            self.sources["db"] = "/srv/live" if has_variable else source
            self.hosts[first](PLACED[:1], "up")
            self.sources["db"] = source

    @rule(at=any_host, db_on=st.sampled_from((*HOSTS, *HOSTS, "ab")), web_on=any_host, force=st.booleans())
    def place(self, at: str, db_on: str, web_on: str, force: bool) -> None:
        if self._compose_up(at, self._request(db_on, web_on, force)):
            plan = self._plan(self.hosts[at], Request())
            assert not plan.risks, "a repeated command needs --force"

    @rule(order=st.permutations(HOSTS), db_on=any_host, force=st.booleans())
    def place_everywhere(self, order: list[str], db_on: str, force: bool) -> None:
        for at in order:
            self._compose_up(at, self._request(db_on, "b", force))

    @rule(at=any_host, db_on=any_host, force=st.booleans(), steps=st.integers(1, 7), resumes=st.booleans())
    def place_and_kill(self, at: str, db_on: str, force: bool, steps: int, resumes: bool) -> None:
        request = self._request(db_on, "b", force)
        rivals = self._running() - {at, db_on}
        if self._compose_up(at, request, killed_after=steps) and resumes:
            assert self._compose_up(at, request) or rivals, "the command cannot be resumed"

    @rule(at=any_host)
    def repeat(self, at: str) -> None:
        self._compose_up(at, Request())

    @rule(at=any_host, verb=st.sampled_from(("up", "up", "stop", "down")))
    def compose(self, at: str, verb: str) -> None:
        host = self.hosts[at]
        if not host.is_on or (host.contents is None and verb == "up") or host.is_unfinished:
            return
        self.is_plain_compose = True
        with contextlib.suppress(Failure):
            host(PLACED if host.contents else PLACED[:1], verb, *([self.db] if verb == "stop" else []))
        self.is_plain_compose = False
        if not self._has_container(at) and self.in_use.get(at) != self.sources[self.db]:
            # Only the container knew of its anonymous volume, or of the shell's variable.
            self.in_use.pop(at, None)

    @rule(source=any_host, to=any_host)
    def copy_the_directory(self, source: str, to: str) -> None:
        if self.hosts[source].contents and not self.hosts[to].contents:
            self.hosts[to].stored = self.hosts[source].stored
            self.in_weave_yaml[to] = self.in_weave_yaml[source]
        self.hosts[to].paths_with_files |= {it for it in self.hosts[source].paths_with_files if "/shop/" in it}

    @rule(then_up_on=st.sampled_from(("", "", HOSTS)))
    def rename(self, then_up_on: str) -> None:
        self.edits += 1
        old, self.db = self.db, f"db{self.edits}"
        self.sources[self.db] = self.sources.pop(old)
        # The usual next command after an edit.
        for at in then_up_on:
            self.compose(at, "up")

    @precondition(lambda self: all(self.memory[at].name == self.db for at in HOSTS))
    @rule(source=st.sampled_from(SOURCES[:-1]))
    def edit_the_mount(self, source: str) -> None:
        self.edits += 1
        self.sources[self.db] = f"{source}{self.edits}"
        self.in_use = dict.fromkeys((*self.in_use, *sorted(self._running())), self.sources[self.db])
        for at, host in self.hosts.items():
            if host.is_on and self._running() <= set(self.memory[at].placed_on) and at in self._running():
                assert self._compose_up(at, Request()), "an edited mount needs --force"
        # Until a host has seen the new storage, it cannot recognise it under another name.
        for at in HOSTS:
            self._compose_up(at, Request())

    @rule(at=any_host)
    def switch_power(self, at: str) -> None:
        self.hosts[at].is_on = not self.hosts[at].is_on

    @rule(at=any_host, nickname=st.sampled_from(NICKNAMES))
    def rename_the_host(self, at: str, nickname: str) -> None:
        """A host that has the nickname gets the other one's. The network learns only of those that are on."""
        host, other = self.hosts[at], self.hosts[self._letters().get(nickname, at)]
        if not host.is_on or not other.is_on:
            return
        settled = [it for it in HOSTS if self._is_settled(it)]
        other.nickname, host.nickname = host.nickname, nickname
        assert len(self.hosts) > len(HOSTS) or all(map(self._is_settled, settled)), "a rename needs --force"

    @precondition(lambda self: LOST[-1] not in self.hosts)
    @rule(at=any_host, is_removed=st.booleans(), copied_from=any_host)
    def replace_the_machine(self, at: str, is_removed: bool, copied_from: str) -> None:
        lost, old = LOST[len(self.hosts) - len(HOSTS)], self.hosts[at]
        old.command("stop", *old.by_service)
        old.name, old.is_on = lost, False
        self.hosts |= {lost: old, at: self._new_machine(at, old.nickname)}
        self._reletter(at, lost)
        if is_removed:
            self.removed.add(lost)
            old.by_service.clear()
        self.copy_the_directory(copied_from, at)
        # The usual next commands, with and without a copied placement.
        self.repeat(at)
        if lost in self.in_use:
            self.place(at, db_on=at, web_on="b", force=False)

    @rule(at=any_host)
    def rejoin_under_a_new_peer_name(self, at: str) -> None:
        host = self.hosts[at]
        if host.is_on and host.by_service and self._is_settled(at):
            host.peer = next(self.peer_names)
            assert self._compose_up(at, Request()), "a host that has kept its containers needs --force"

    @invariant()
    def no_volume_is_deleted(self) -> None:
        volumes = {(at, name) for at, host in self.hosts.items() for name in host.volumes}
        assert self.volumes <= volumes, "a volume was deleted"
        self.volumes = volumes

    @invariant()
    def no_storage_has_two_writers(self) -> None:
        for host in self.hosts.values():
            used = [it.storage for it in host.by_service.values() if it.is_running and it.storage]
            assert len(used) == len(set(used)), "two containers run on the same storage"

    def _new_machine(self, at: str, nickname: str) -> ModelHost:
        return ModelHost(at, self.sources, self._check_start, self._check_save, nickname, next(self.peer_names))

    def _reletter(self, at: str, lost: str) -> None:
        """Attribute the history of a letter to the machine that has been lost."""
        self.memory[at], self.in_weave_yaml[at] = Memory(), ""
        for memory in self.memory.values():
            memory.reletter(at, lost)
        self.in_weave_yaml = {other: hosts.replace(at, lost) for other, hosts in self.in_weave_yaml.items()}
        self.in_use = {other.replace(at, lost): storage for other, storage in self.in_use.items()}
        self.volumes = {(other.replace(at, lost), name) for other, name in self.volumes}

    def _letters(self) -> dict[str, str]:
        """Return the machine of each nickname."""
        return {self.hosts[at].nickname: at for at in HOSTS}

    def _is_settled(self, at: str) -> bool:
        """Return whether a host has a placement that it can repeat without `--force`."""
        host = self.hosts[at]
        try:
            return host.is_on and host.contents is not None and not self._plan(host, Request()).risks
        except Failure:
            return False

    def _check_start(self, host: ModelHost, service: str) -> None:
        if service == "web":
            return
        at, storage, memory = host.name, host.by_service[service].storage, self.memory[host.name]
        if self.is_plain_compose:
            assert (at in memory.placed_on, service) == (True, memory.name), "Compose starts what is not placed here"
        elif self.in_use and self.in_use.get(at) != storage and not self.is_forced:
            assert at in self.in_use or not self._witnesses(at), "it starts on a host without its data"
            assert at not in self.in_use, "it starts on other storage of the same host"
        kept = (other for other in self.in_use if other in self._running() or other in memory.placed_on)
        self.in_use = {other: self.in_use[other] for other in kept} | {at: storage}

    def _check_save(self, host: ModelHost, contents: Contents) -> None:
        at, before = host.name, self.memory[host.name]
        letters = {self.hosts[lost].nickname: lost for lost in LOST if lost in self.hosts} | self._letters()
        placed_on = "".join(sorted(letters.get(nickname, "?") for nickname in contents.applied.placement[self.db]))
        if self.is_forced:
            # The user has given up the other hosts' data, but one that has not been told keeps using its own.
            keeps_running = at in placed_on and at in self._running() and self.in_use.get(at) == self.sources[self.db]
            kept = {other for other in (*placed_on, *self._running()) if other != at or keeps_running}
            self.in_use = {other: storage for other, storage in self.in_use.items() if other in kept}
        elif placed_on != before.placed_on and self.in_use:
            if at in placed_on and at not in self.in_use:
                assert not self._witnesses(at), "a host takes the database without its data"
                assert not before.placed_on or at in before.placed_on, "a host takes what it has placed elsewhere"
                is_elsewhere = at not in (self.in_weave_yaml[at] or at)
                assert not is_elsewhere or at in self._running(), "a host takes what weave.yaml places elsewhere"
            if at in self.in_use and at not in placed_on:
                assert self._may_be_a_copy(at), "a host gives the database away without its data"
        containers_on = {other for other in self.hosts if self._has_container(other)}
        self.memory[at], self.in_weave_yaml[at] = Memory(placed_on, self.db, containers_on), placed_on

    def _witnesses(self, at: str) -> list[str]:
        """Return the hosts whose containers show this one that the data is there."""
        memory = self.memory[at]
        others = (other for other in self.in_use if other != at and self._has_container(other))
        is_replica = at in memory.placed_on
        return [
            other
            for other in others
            if not (is_replica and other in memory.placed_on)
            if other not in memory.containers_on or self._may_have_it_back(other, memory)
        ]

    def _may_have_it_back(self, at: str, memory: Memory) -> bool:
        """A host that was given the database back runs it, and not under a name that it had lost before."""
        host = self.hosts[at]
        return host.is_on and at in self._running() and any(name in host.by_service for name in (memory.name, self.db))

    def _may_be_a_copy(self, at: str) -> bool:
        """After `down`, files on a host that was never placed look like a copy of those that are said to be in use."""
        is_elsewhere = at not in (self.in_weave_yaml[at] or at) or any(map(self._has_container, self.hosts))
        return is_elsewhere and not self._has_container(at) and not self.memory[at].placed_on

    def _has_container(self, at: str) -> bool:
        return any(service != "web" for service in self.hosts[at].by_service)

    def _running(self) -> set[str]:
        containers = ((at, *item) for at, host in self.hosts.items() for item in host.by_service.items())
        return {at for at, service, container in containers if service != "web" and container.is_running}

    def _request(self, db_on: str, web_on: str, force: bool) -> Request:
        services = {at: [self.db] * (at in db_on) + ["web"] * (at == web_on) for at in HOSTS}
        words = [f"{self.hosts[at].nickname}={','.join(names)}" for at, names in services.items()]
        return Request(words, is_forced=force)

    def _compose_up(self, at: str, request: Request, killed_after: int | None = None) -> bool:
        """Return whether the command has accepted the request."""
        host = self.hosts[at]
        if not host.is_on:
            return False
        try:
            plan = self._plan(host, request)
            refuse_risks(plan, request)
        except Failure:
            is_new = not any(it.contents or it.volumes or it.paths_with_files for it in self.hosts.values())
            assert not is_new or sum(self.db in word for word in request.words) != 1, "a new installation is refused"
            return False
        self.is_forced = request.is_forced
        steps = [step for step in plan.steps if not isinstance(step, CHECKS)]
        Runner(host, host, host, host.project, at).run(steps[:killed_after])
        self.is_forced = False
        if killed_after is None:
            running = {name for name, container in host.by_service.items() if container.is_running}
            assert running & set(self.sources) == set(plan.contents.applied.here)
        return True

    def _plan(self, host: ModelHost, request: Request) -> Plan:
        paths = {*self.sources.values(), *(container.storage for container in host.by_service.values())}
        situation = Situation(
            me=host.nickname,
            hosts=[Host(it.nickname, it.is_on, it.peer) for it in (host, *self._others(host))],
            replicas=self._replicas(host),
            stored=host.stored,
            stored_networks={},
            applied=host.contents and host.contents.applied,
            containers=host.containers(),
            other_starts=(),
            networks={NETWORK: host.network} if host.network else {},
            volumes={name: Volume(name) for name in host.volumes},
            images=dict.fromkeys(self.sources, Image("image")),
            paths={
                path: HostPath(
                    path, PathKind.FILE if "sqlite" in path else PathKind.DIRECTORY, path in host.paths_with_files
                )
                for path in paths
            },
            directories=Directories("/shop"),
        )
        return plan_up(host.project, translated(host.project, situation), request)

    def _others(self, host: ModelHost) -> list[ModelHost]:
        return [other for other in self.hosts.values() if other is not host and other.name not in self.removed]

    def _replicas(self, host: ModelHost) -> dict[str, list[Replica]]:
        """Return the other hosts' records, which outlast their being off."""
        replicas: dict[str, list[Replica]] = {}
        for other in self._others(host):
            for service, container in other.by_service.items():
                state = "unreachable" if not other.is_on else "ready" if container.is_running else "stopped"
                replica = Replica(other.nickname, f"shop-{service}-1", state, is_on_network=False, peer=other.peer)
                if other.network and other.network.driver != "bridge":
                    has_data = bool(container.storage) and not container.storage.startswith(("/srv", "/etc"))
                    replica = replace(
                        replica, has_data=has_data and "sqlite" not in container.storage, is_on_network=True
                    )
                replicas.setdefault(service, []).append(replica)
        return replicas


@pytest.mark.parametrize("source", SOURCES)
def test_a_service_never_starts_on_other_storage_unless_forced(source: str) -> None:
    # Shrinking takes minutes, and a run is short enough to read as it is.
    quick = settings(max_examples=40, stateful_step_count=25, phases=[Phase.generate], report_multiple_bugs=False)
    run_state_machine_as_test(lambda: ThreeHosts(source), settings=quick)


def test_a_renamed_service_is_known_by_its_definition_if_its_container_had_other_storage() -> None:
    hosts = ThreeHosts("shop_data")
    hosts.install(first="a", has_variable=True)
    hosts.place_everywhere(["b", "c", "a"], db_on="c", force=True)
    hosts.rename(then_up_on="")
    hosts.place("a", db_on="a", web_on="c", force=False)
    assert hosts.memory["a"].placed_on == "c"


def test_a_renamed_service_is_known_by_its_container_on_a_replaced_machine() -> None:
    hosts = ThreeHosts("shop_data")
    hosts.install(first="a", has_variable=False)
    hosts.rename(then_up_on="")
    hosts.replace_the_machine("a", is_removed=False, copied_from="b")
    assert hosts.hosts["a"].by_service == {}
