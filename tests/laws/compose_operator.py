"""An operator who moves, replaces, restores, resets and removes hosts, and pastes every command that weavenet prints.

The judge knows only the disks: each start of the database writes a new version of its data, and the next start must
find that version. Nothing is excused because a host could not see it. At most one host is down at a time, so that the
network always has a memory.

To try further histories: `python -m tests.laws.compose_operator FIRST_SEED COUNT`.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import re
import shlex
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from adapters.shared.command_line import Failure
from adapters.tools.compose.plan import Plan, Request, plan_up, refuse_risks, summary
from adapters.tools.compose.risks import refusal
from adapters.tools.compose.runner import Runner
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.steps import CheckDriver, CheckFiles, PrepareGateway, RecordVersion
from adapters.tools.compose.stored import Stored
from adapters.tools.compose.transfer.checks import Side, doubts, refuse, without_risks_of
from adapters.tools.compose.transfer.offer import leaving_services
from tests.laws.compose_network import NICKNAMES, Machine, Network

STEPS = 10
SOURCES = ("shop_data", "shop_data", "/shop/data")
PLACED = ("compose.yaml", "weave.yaml", "this host's file")
CHECKS = (CheckFiles, CheckDriver, PrepareGateway, RecordVersion)
"""These steps touch nothing that the model has."""
COMMAND = re.compile(r"(?:^ +|'|: )((?:weave (?:compose-up|rmpeer)|docker compose (?:up|stop))[^'\n]*)", re.MULTILINE)


class Broken(AssertionError):
    """A promise was broken."""

    def __init__(self, promise: str, history: Sequence[str]) -> None:
        super().__init__("\n".join((promise, *history)))
        self.promise, self.history = promise, history


class Operator:
    """One history of the project `shop`, which has a database and `web`."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._db, self._source = "db", self._random.choice(SOURCES)
        self._sources = {"db": self._source, "web": ""}
        self._network = Network(seed, self._sources, self._started)
        self._history = [f"seed {seed}: db has {self._source}"]
        self._versions = itertools.count(1)
        self._version: int | None = None
        """The data that the next start must find; None if there is none, or the operator has deleted it."""
        self._holder: Machine | None = None
        """The machine on which the operator has last put the database into service."""
        self._name_in_service = ""
        self._is_plain = False
        """Docker or Compose acts without `weave compose-up`."""

    def play(self) -> None:
        """Deploy the project, and take random steps. Raises: Broken."""
        actions: dict[Callable[[Machine], None], int] = {
            self.place: 4,
            self.repeat: 2,
            self.plan_a_move: 2,
            self.begin_a_move_on_the_target: 2,
            self.send: 2,
            self.follow_the_advice: 4,
            self.compose: 4,
            self.wipe_and_restart: 1,
            self.switch_power: 1,
            self.replace_the_machine: 2,
            self.replace_the_disk: 2,
            self.back_up: 1,
            self.restore_the_data: 1,
            self.reset: 1,
            self.rename: 1,
            self.remove_the_project: 1,
        }
        self.deploy()
        for action in self._random.choices(list(actions), list(actions.values()), k=STEPS):
            running = self._network.running
            is_holder = any(it is self._holder for it in running) and self._random.random() < 0.4
            action(self._holder if is_holder else self._random.choice(running))
            self._network.wait()
            self._check_reports()

    # The operator's steps.

    def deploy(self) -> None:
        words = self._words(self._random.choice(NICKNAMES), *self._random.sample(NICKNAMES, 1))
        for machine in self._network.running:
            if any(word.startswith(machine.name) for word in words):
                self._compose_up(machine, Request(words))
        for machine in self._network.running:
            self._network.back_up(machine)

    def place(self, machine: Machine) -> None:
        db_on = self._random.choice((machine.name, *NICKNAMES))
        self._insist(machine, Request(self._words(db_on, machine.name)))

    def repeat(self, machine: Machine) -> None:
        self._insist(machine, Request())

    def plan_a_move(self, machine: Machine) -> None:
        request = Request(self._words(machine.name, *NICKNAMES))
        self._note(machine, f"weave compose-up --dry-run {shlex.join(request.words)}")
        with contextlib.suppress(Failure):
            plan, situation = self._plan(machine, request)
            self._paste([*refusal(plan.risks), *summary(plan, situation, request)])

    def begin_a_move_on_the_target(self, source: Machine) -> None:
        self._docker_compose(source, "down")
        target = self._random.choice([it for it in self._network.running if it is not source])
        self._insist(target, Request(self._words(target.name, source.name)))

    def send(self, source: Machine) -> None:
        target = self._random.choice([it for it in self._network.running if it is not source])
        request = Request(self._words(target.name, source.name))
        self._note(source, f"weave compose-up --send-to {target.name} {shlex.join(request.words)}")
        try:
            plans = self._check_transfer(source, target, request)
        except Failure as failure:
            self._paste([str(failure)])
            return
        self._note(source, "sent")
        self._copy(source.records.get(self._source), target)
        if source is self._holder:
            self._holder = target
        for machine, plan in zip((source, target), plans, strict=True):
            self._run(machine, plan)

    def follow_the_advice(self, machine: Machine) -> None:
        self._note(machine, "weave ls; weave why shop")
        self._paste(self._network.advice(machine))

    def compose(self, machine: Machine) -> None:
        verb = self._random.choice(("up", "up", "stop", "down", "down", "prune"))
        self._docker_compose(machine, "stop" if verb == "prune" else verb)
        if verb == "prune":
            self._note(machine, "docker container prune")
            machine.command("rm", *(f"shop-{name}-1" for name, it in machine.by_service.items() if not it.is_running))

    def wipe_and_restart(self, machine: Machine) -> None:
        self._down_with_volumes(machine)
        self.repeat(machine)

    def switch_power(self, machine: Machine) -> None:
        if not self._boot_all():
            self._note(machine, "power off")
            self._network.power_off(machine)
            self._perhaps_remove_hosts()

    def replace_the_machine(self, machine: Machine) -> None:
        self._note(machine, "a new machine takes the nickname")
        self._boot_all()
        self._set_up(self._network.reinstall(machine, has_new_name=True))

    def replace_the_disk(self, machine: Machine) -> None:
        restores = self._random.random() < 0.6 and machine.backup is not None
        self._note(machine, "a new disk, " + ("with weavenet's backup" if restores else "and the same peer name"))
        self._boot_all()
        self._set_up(self._network.reinstall(machine, restores=restores))

    def back_up(self, machine: Machine) -> None:
        self._note(machine, "back up weavenet")
        self._network.back_up(machine)

    def restore_the_data(self, machine: Machine) -> None:
        # Files that are back in their directory, on the host that has the claim, are its data by the user's choice.
        is_put_back = self._holder is not None and machine.peer == self._holder.peer and self._source.startswith("/")
        if self._source not in machine.records and machine is not self._holder and not is_put_back:
            self._note(machine, "restore an old backup of the data")
            self._copy(next(self._versions), machine)

    def reset(self, machine: Machine) -> None:
        self._boot_all()
        self._note(machine, "weave reset")
        self._network.reset(machine)
        self._perhaps_purge()

    def rename(self, machine: Machine) -> None:
        old, self._db = self._db, f"db{next(self._versions)}"
        self._note(machine, f"{old} is renamed to {self._db} in all checkouts")
        self._sources[self._db] = self._sources.pop(old)
        self.place(machine)

    def remove_the_project(self, _machine: Machine) -> None:
        self._boot_all()
        for machine in self._network.running:
            self._note(machine, "docker compose down --remove-orphans; remove the host's file and the checkout")
            if self._holder and machine.peer == self._holder.peer and machine.contents:
                self._version = self._holder = None
            machine.by_service, machine.network, machine.contents, machine.stored = {}, None, None, Stored()
            # An older backup would bring the placement back.
            machine.backup = None

    # What the steps consist of.

    def _words(self, db_on: str, *others: str) -> list[str]:
        """The first host is in every placement, so that none is that of an unrelated project."""
        hosts = sorted({NICKNAMES[0], db_on, *others})
        web_on = self._random.choice(hosts)
        return [f"{at}={','.join([self._db] * (at == db_on) + ['web'] * (at == web_on))}" for at in hosts]

    def _set_up(self, machine: Machine) -> None:
        if machine.contents is None and self._random.random() < 0.4:
            self._note(machine, "copy another host's checkout")
            machine.stored = self._random.choice(self._network.running).stored
        self._network.launch(machine)
        self._perhaps_remove_hosts()
        next_steps = (self.follow_the_advice, self.follow_the_advice, self.repeat, self.place, self.compose)
        self._random.choice(next_steps)(machine)

    def _boot_all(self) -> bool:
        off = [machine for machine in self._network.machines.values() if not machine.is_on]
        for machine in off:
            self._note(machine, "boot, and launch")
            self._network.launch(machine)
        return bool(off)

    def _perhaps_remove_hosts(self) -> None:
        is_any_dead = self._network.dead_peers or len(self._network.running) < len(NICKNAMES)
        if is_any_dead and self._random.random() < 0.5:
            self._remove_hosts(self._random.choice(self._network.running))

    def _remove_hosts(self, machine: Machine) -> None:
        self._note(machine, "weave rmpeer")
        self._network.remove_dead_peers(machine)
        self._perhaps_purge()

    def _perhaps_purge(self) -> None:
        if self._random.random() < 0.5:
            self._history.append("departed hosts are purged")
            self._network.await_purge()

    def _docker_compose(self, machine: Machine, verb: str) -> None:
        # In a copied checkout, Compose fails.
        if machine.stored.placement and machine.contents is None:
            return
        self._note(machine, f"docker compose {verb}")
        self._is_plain = True
        with contextlib.suppress(Failure):
            machine(PLACED if machine.contents else PLACED[:1], verb, *([self._db] if verb == "stop" else []))
        self._is_plain = False
        self._network.wait()

    def _down_with_volumes(self, machine: Machine) -> None:
        self._docker_compose(machine, "down")
        if self._source in machine.volumes and not machine.by_service:
            self._note(machine, "... --volumes")
            machine.volumes.remove(self._source)
            if machine.records.pop(self._source, None) == self._version and machine is self._holder:
                self._version = None
            self._network.wait()

    def _copy(self, version: int | None, machine: Machine) -> None:
        machine.records.pop(self._source, None)
        if version is not None:
            machine.records[self._source] = version
            (machine.paths_with_files if self._source.startswith("/") else machine.volumes).add(self._source)

    def _paste(self, lines: Iterable[str], *, has_typed_force: bool = False) -> None:
        """Run each printed command, unread, on every host."""
        for command in dict.fromkeys(COMMAND.findall("\n".join(lines))):
            words = shlex.split(command)
            is_forced = "--force" in words
            self._expect(has_typed_force or not is_forced, f"a printed command has an untyped --force: {command}")
            if words[1] == "rmpeer":
                self._remove_hosts(self._network.running[0])
                continue
            for machine in self._random.sample(self._network.running, len(self._network.running)):
                if words[0] == "docker":
                    self._docker_compose(machine, words[2])
                else:
                    self._compose_up(machine, Request([it for it in words[2:] if it != "--force"], is_forced))

    def _insist(self, machine: Machine, request: Request) -> None:
        """Type a command. If it is refused, perhaps type `--force`, which must then end the matter."""
        is_accepted, lines = self._compose_up(machine, request)
        is_forced = not is_accepted and lines[-1].endswith("add --force.") and self._random.random() < 0.4
        if is_forced:
            is_accepted, lines = self._compose_up(machine, replace(request, is_forced=True))
            self._expect(is_accepted, "--force is refused")
            if any(word.startswith(machine.name) for word in machine.stored.placement):
                risks = self._plan(machine, Request())[0].risks
                self._expect(not risks, f"one --force does not end the refusal: {refusal(risks)}")
        if self._random.random() < 0.7:
            self._paste(lines, has_typed_force=is_forced)

    def _compose_up(self, machine: Machine, request: Request) -> tuple[bool, list[str]]:
        """Return whether the command has succeeded, and its output."""
        self._note(machine, shlex.join(("weave", "compose-up", *["--force"] * request.is_forced, *request.words)))
        try:
            plan, situation = self._plan(machine, request)
            self._check_refusal(machine, request, plan, situation)
            refuse_risks(plan, request)
        except Failure as failure:
            self._history.append(f"    {str(failure).splitlines()[0]}")
            return False, [str(failure)]
        if request.is_forced and self._db in plan.contents.applied.here:
            self._version, self._holder = None, machine
        self._run(machine, plan)
        return True, list(summary(plan, situation, request))

    def _plan(self, machine: Machine, request: Request) -> tuple[Plan, Situation]:
        situation = self._network.situation(machine)
        return plan_up(machine.project, situation, request), situation

    def _run(self, machine: Machine, plan: Plan) -> None:
        steps = [step for step in plan.steps if not isinstance(step, CHECKS)]
        Runner(machine, machine, machine, machine.project, machine.name).run(steps)
        if self._db in plan.contents.applied.here:
            # It may have been running already.
            self._put_into_service(machine)
        self._network.wait()

    def _check_transfer(self, source: Machine, target: Machine, request: Request) -> list[Plan]:
        """Return the plans of both hosts, after their checks of the placement. Raises: Failure."""
        sides = []
        for machine, other in ((source, target), (target, source)):
            plan, situation = self._plan(machine, request)
            peer = next(host for host in situation.hosts if host.name == other.name)
            sides.append(Side(machine.project, situation, plan, peer, None, machine.containers(), (), ""))
        services = leaving_services(sides[0])
        refuse(doubts(sides[1], services))
        is_placed = target.contents and self._db in target.contents.applied.here
        if self._source not in source.records or is_placed or self._db in target.by_service:
            raise Failure("the source has no such storage, or the target has the service")
        plans = [without_risks_of(side.plan, services) for side in sides]
        for plan in plans:
            refuse_risks(plan, request)
        return plans

    # The judge.

    def _started(self, machine: Machine, service: str) -> None:
        if service == "web":
            return
        is_intended = machine is self._holder and self._version in (None, machine.records.get(self._source))
        if is_intended or not self._is_plain:
            self._put_into_service(machine)
        else:
            machine.records[self._source] = next(self._versions)
        # Docker reports the start before the database has written anything.
        machine.by_service[service].is_running = True
        self._network.report(machine)

    def _put_into_service(self, machine: Machine) -> None:
        has_data = self._version in (None, machine.records.get(self._source))
        self._expect(has_data, "the database starts without its data")
        self._holder, self._name_in_service = machine, self._db
        self._version = machine.records[self._source] = next(self._versions)

    def _check_refusal(self, machine: Machine, request: Request, plan: Plan, situation: Situation) -> None:
        """Claims must add no refusal where the data is intact, or where there is none."""
        is_harmless = self._version is None or (
            machine is self._holder and machine.records.get(self._source) == self._version
        )
        if plan.risks and is_harmless:
            without_claims = plan_up(machine.project, replace(situation, claims=()), request)
            self._expect(bool(without_claims.risks), f"a false refusal: {refusal(plan.risks)}")

    def _check_reports(self) -> None:
        """Every host must report a database that runs without its data, and no other."""
        running = self._network.running
        with_db = [it for it in running if self._db in it.by_service and it.by_service[self._db].is_running]
        strays = [it for it in with_db if self._version not in (None, it.records.get(self._source))]
        failure = self._network.failures(self._random.choice(running)).get(self._db, "")
        # A checkout on a host that the placement does not name, or a service under a new name, may be unrelated.
        is_related = any(machine.contents or machine.name == NICKNAMES[0] for machine in strays)
        if is_related and self._db == self._name_in_service:
            self._expect(bool(failure), "the database runs without its data, and the project is healthy")
        if any(machine is self._holder for machine in with_db) and not strays:
            alarm = f"runs on {self._holder.name} without its data"
            self._expect(alarm not in failure, f"a false alarm: {failure}")

    def _note(self, machine: Machine, text: str) -> None:
        self._history.append(f"{machine.name}: {text}")

    def _expect(self, holds: bool, promise: str) -> None:
        if not holds:
            raise Broken(promise, self._history)


def main() -> int:
    """Play a range of seeds, and print the histories that break a promise."""
    first, count = map(int, sys.argv[1:])
    failed = 0
    for seed in range(first, first + count):
        try:
            Operator(seed).play()
        except Broken as broken:
            failed += 1
            print(broken, end="\n\n", flush=True)
    print(f"{count - failed} of {count} histories keep all promises")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
