"""An operator who moves, boots, replaces, restores, resets and removes hosts, and pastes all that weavenet prints.

    compose_operator.py ─▶ compose_commands.py ─▶ compose_network.py ─▶ compose_machine.py ─▶ compose_disks.py
       the steps              what is typed          three hosts        │  Docker, with compose_model.py
                                                                        ├─▶ compose_agent.py ─▶ the real agent
                                                                        └─▶ compose_judge.py

At most one host is down or cut off at a time, so that the network always has a memory.

`make soak` plays fresh histories. To repeat some: `python -m tests.laws.compose_operator FIRST_SEED COUNT`.
"""

import contextlib
import io
import random
import sys
from collections.abc import Callable

from adapters.tools.compose.plan import Request
from adapters.tools.compose.stored import Stored
from tests.laws.compose_commands import Commands
from tests.laws.compose_disks import DISK, contains, overlap
from tests.laws.compose_judge import Broken, Data, Judge
from tests.laws.compose_machine import Machine
from tests.laws.compose_model import READ_ONLY
from tests.laws.compose_network import NICKNAMES, Network

STEPS = 10
LAYOUTS = (
    {"db": "shop_data", "queue": "shop_jobs", "backup": f"shop_data{READ_ONLY}"},
    {"db": "shop_data", "queue": f"{DISK}/jobs", "backup": f"{DISK}{READ_ONLY}"},
    {"db": "/shop/data", "queue": "shop_jobs", "backup": f"/shop/data{READ_ONLY}"},
    {"db": "/shop/data", "queue": "/shop/data/jobs", "backup": f"/shop/data{READ_ONLY}"},
    {"db": DISK, "queue": f"{DISK}/jobs", "backup": f"{DISK}{READ_ONLY}"},
    {"db": f"{DISK}/db", "queue": f"{DISK}/jobs", "backup": f"{DISK}/db{READ_ONLY}"},
)
"""What the services mount. The project begins with `db` and `web`, and releases add the others."""


class Operator:
    """One history of the project `shop`."""

    def __init__(self, seed: int) -> None:
        self._chance = random.Random(seed)
        self._unreleased = dict(self._chance.choice(LAYOUTS))
        self._db, self._sources = "db", {"web": ""}
        self._judge = Judge()
        self._network = self._judge.network = Network(seed, self._sources, self._judge)
        self._commands, self._note = Commands(self._network, self._judge, self._chance), self._judge.note
        versions = (f"{machine.docker_version} on {machine.name}" for machine in self._network.running)
        self._judge.history.append(f"seed {seed}: Docker {', '.join(versions)}")

    def play(self) -> None:
        """Deploy the project, and take random steps. Raises: Broken."""
        actions: dict[Callable[[Machine], None], int] = {
            self.place: 4,
            self.spread: 2,
            self.repeat: 2,
            self.plan_a_move: 1,
            self.begin_a_move_on_the_target: 2,
            self.send: 3,
            self.follow_the_advice: 3,
            self.compose: 4,
            self.compose_with_f: 2,
            self.release: 2,
            self.wipe_and_restart: 1,
            self.reboot: 6,
            self.mount_the_disk: 2,
            self.lose_or_regain_a_host: 4,
            self.work_while_cut_off: 1,
            self.replace_the_machine: 1,
            self.replace_the_disk: 2,
            self.back_up: 1,
            self.restore_the_data: 1,
            self.reset: 1,
            self.rename: 1,
            self.remove_the_project: 1,
        }
        self.deploy()
        # Swarm testing: a history that lacks some steps repeats the others.
        weights = [weight * self._chance.choice((0, 1, 1, 4)) for weight in actions.values()]
        for action in self._chance.choices(list(actions), weights, k=STEPS):
            connected = self._network.connected
            holders = [data.holder for data in self._judge.data.values() if data.holder in connected]
            action(self._chance.choice(holders if holders and self._chance.random() < 0.6 else connected))
            self._commands.settle()
            self._judge.check_reports(self._chance.choice(self._network.connected))

    # The project.

    def deploy(self) -> None:
        for name in [name for name in self._unreleased if name == "db" or self._chance.random() < 0.4]:
            self._add_service(name)
        words = self._words(self._chance.choice(NICKNAMES), self._chance.choice(NICKNAMES), parts=0)
        for machine in self._network.running:
            if any(word.startswith(machine.name) for word in words):
                self._commands.compose_up(machine, Request(words))
        for machine in self._network.running:
            self._network.back_up(machine)

    def release(self, _machine: Machine) -> None:
        """Add a service in all checkouts, and update each host with plain Compose."""
        if self._unreleased:
            self._add_service(self._chance.choice(list(self._unreleased)))
        for machine in self._chance.sample(self._network.connected, len(self._network.connected)):
            if machine.contents:
                self._commands.docker_compose(machine, "up")

    def rename(self, machine: Machine) -> None:
        old, self._db = self._db, f"db{self._judge.new_version()}"
        self._note(machine, f"{old} is renamed to {self._db} in all checkouts")
        self._sources[self._db] = self._sources.pop(old)
        self.place(machine)

    def remove_the_project(self, _machine: Machine) -> None:
        self._regain_all()
        for machine in self._network.running:
            self._note(machine, "docker compose down --remove-orphans; remove the host's file and the checkout")
            for data in self._judge.data.values():
                if data.holder and machine.peer == data.holder.peer and machine.contents:
                    data.version = data.holder = None
            for verb in ("stop", "rm"):
                machine.command(verb, *(f"shop-{name}-1" for name in machine.by_service))
            machine.network, machine.contents, machine.stored = None, None, Stored()
            # An older backup would bring the placement back.
            machine.backup = None

    # `weave compose-up`.

    def place(self, machine: Machine) -> None:
        db_on = self._chance.choice((machine.name, *NICKNAMES))
        self._commands.insist(machine, Request(self._words(db_on, machine.name)))

    def spread(self, machine: Machine) -> None:
        """Leave the database where it is, and place the other services anywhere. The other hosts may follow."""
        holder = self._judge.data[self._sources[self._db]].holder or machine
        self._commands.insist(machine, Request(self._words(holder.name, *NICKNAMES, parts=0.7)))
        for other in self._network.connected if self._chance.random() < 0.5 else ():
            self._commands.compose_up(other, Request())

    def repeat(self, machine: Machine) -> None:
        self._commands.insist(machine, Request())

    def plan_a_move(self, machine: Machine) -> None:
        self._commands.dry_run(machine, Request(self._words(machine.name, *NICKNAMES)))

    def begin_a_move_on_the_target(self, source: Machine) -> None:
        self._commands.docker_compose(source, "down")
        target = self._another(source)
        self._commands.insist(target, Request(self._words(target.name, source.name)))

    def send(self, machine: Machine) -> None:
        holder = self._judge.data[self._sources[self._db]].holder
        source = holder if holder in self._network.connected and self._chance.random() < 0.7 else machine
        target = self._another(source)
        self._commands.send(source, target, Request(self._words(target.name, source.name)))

    def follow_the_advice(self, machine: Machine) -> None:
        self._note(machine, "weave ls; weave why shop")
        self._commands.paste(self._network.advice(machine))

    # Plain Compose.

    def compose(self, machine: Machine) -> None:
        verb = self._chance.choice(("up", "up", "stop", "down", "down", "prune"))
        if verb in ("up", "down"):
            self._commands.docker_compose(machine, verb)
        else:
            self._commands.docker_compose(machine, "stop", self._db)
        if verb == "prune":
            self._note(machine, "docker container prune")
            machine.command("rm", *(f"shop-{name}-1" for name, it in machine.by_service.items() if not it.is_running))

    def compose_with_f(self, machine: Machine) -> None:
        """Start the project as a systemd unit does, which may be restarted."""
        for _ in range(self._chance.randint(1, 2)):
            self._commands.docker_compose(machine, "up", has_f=True)

    def wipe_and_restart(self, machine: Machine) -> None:
        self._commands.docker_compose(machine, "down")
        for name in sorted(machine.volumes) if not machine.by_service else ():
            self._note(machine, f"docker volume rm {name}")
            if self._judge.data[name].is_held_by(machine):
                self._judge.data[name].version = None
            machine.remove_volume(name)
        data = self._judge.data[self._sources[self._db]]
        if data.source.startswith("/") and data.is_held_by(machine) and not machine.by_service:
            self._note(machine, f"rm -r {data.source}")
            machine.disks.remove(data.source)
            self._commands.docker_compose(machine, "up")
        self._commands.settle()
        self.repeat(machine)

    # Power, lines and disks.

    def reboot(self, machine: Machine) -> None:
        if not machine.is_cut_off:
            self._regain_all()
        self._note(machine, "power off")
        self._network.power_off(machine)
        self._boot(machine)

    def mount_the_disk(self, _machine: Machine) -> None:
        for machine in (machine for machine in self._network.running if machine.disks.lacks_data_disk):
            self._mount(machine)

    def lose_or_regain_a_host(self, machine: Machine) -> None:
        if self._regain_all():
            return
        if self._chance.random() < 0.5:
            self._note(machine, "power off")
            self._network.power_off(machine)
            self._perhaps_remove_hosts()
        else:
            self._note(machine, "the line fails")
            self._network.cut_off(machine)
        if self._judge.data[self._sources[self._db]].holder is machine and self._chance.random() < 0.6:
            self._recover_from(machine)

    def work_while_cut_off(self, _machine: Machine) -> None:
        for machine in (machine for machine in self._network.running if machine.is_cut_off):
            self._chance.choice((self.reboot, self.compose))(machine)

    def replace_the_machine(self, machine: Machine) -> None:
        self._regain_all()
        self._note(machine, "a new machine takes the nickname")
        self._set_up(self._network.reinstall(machine, has_new_name=True))

    def replace_the_disk(self, machine: Machine) -> None:
        self._regain_all()
        restores = self._chance.random() < 0.6 and machine.backup is not None
        self._note(machine, "new disks, " + ("with weavenet's backup" if restores else "and the same peer name"))
        self._set_up(self._network.reinstall(machine, restores=restores))

    def back_up(self, machine: Machine) -> None:
        self._note(machine, "back up weavenet")
        self._network.back_up(machine)

    def restore_the_data(self, machine: Machine) -> None:
        data = self._chance.choice(list(self._judge.data.values()))
        # Files that are back in their directory, on the host that has the claim, are its data by the user's choice.
        is_put_back = data.holder is not None and machine.peer == data.holder.peer and data.source.startswith("/")
        is_unused = not machine.disks.has_files(data.source) and not any(it.storage for it in machine.running)
        if is_unused and machine is not data.holder and not is_put_back:
            self._note(machine, f"restore an old backup of {data.source}")
            self._commands.copy({data.source: self._judge.new_version()}, machine)

    def reset(self, machine: Machine) -> None:
        self._regain_all()
        self._note(machine, "weave reset; power off")
        self._network.reset(machine)
        self._commands.perhaps_purge()

    # What the steps consist of.

    def _add_service(self, name: str) -> None:
        source = self._sources[name] = self._unreleased.pop(name)
        self._judge.history.append(f"a release adds {name}, with {source}")
        if not source.endswith(READ_ONLY):
            self._judge.data[source] = Data(source)

    def _another(self, machine: Machine) -> Machine:
        return self._chance.choice([it for it in self._network.connected if it is not machine])

    def _words(self, db_on: str, *others: str, parts: float = 0.2) -> list[str]:
        """The first host is in every placement, so that none is that of an unrelated project."""
        on = {self._db: db_on}
        for name, source in sorted(self._sources.items(), key=lambda item: item[1].endswith(READ_ONLY)):
            partners = [it for it in on if overlap(source, self._sources[it])]
            data = self._judge.data.get(source)
            usual = on[partners[0]] if partners else data and data.holder and data.holder.name
            is_usual = usual and self._chance.random() >= parts
            on.setdefault(name, usual if is_usual else self._chance.choice((NICKNAMES[0], db_on, *others)))
        hosts = sorted({NICKNAMES[0], *others, *on.values()})
        rest_on = self._chance.choice((*hosts, ""))
        return [at if at == rest_on else f"{at}={','.join(it for it in on if on[it] == at)}" for at in hosts]

    def _recover_from(self, lost: Machine) -> None:
        """Take the database to another host, as the manual says. The lost one often returns at once."""
        target = self._another(lost)
        self._commands.insist(target, Request(self._words(target.name, lost.name, parts=0)), forces=1)
        self._judge.check_reports(target)
        if self._chance.random() < 0.5:
            self._regain_all()

    def _set_up(self, machine: Machine) -> None:
        if machine.contents is None and self._chance.random() < 0.4:
            self._note(machine, "copy another host's checkout")
            machine.stored = self._chance.choice(self._network.running).stored
        self._start(machine)
        self._perhaps_remove_hosts()
        next_steps = (self.follow_the_advice, self.follow_the_advice, self.repeat, self.place, self.compose)
        self._chance.choice(next_steps)(machine)

    def _boot(self, machine: Machine) -> None:
        """The data disk may be missing or blank, or be mounted only after Docker has started the containers."""
        disks, has_use = machine.disks, any(contains(DISK, source) for source in self._judge.data)
        fault = self._chance.choice(("", "", "missing", "missing", "blank", "late")) if has_use else ""
        self._note(machine, f"boot, and the disk is {fault}" if fault else "boot")
        disks.mounted = None if fault else disks.data_disk
        if fault == "blank":
            disks.mount_blank_disk()
        self._start(machine, lambda: self._mount(machine) if fault == "late" else None)
        if fault == "missing" and self._chance.random() < 0.4:
            self._mount(machine)

    def _start(self, machine: Machine, before_docker_responds: Callable[[], None] = lambda: None) -> None:
        self._judge.is_booting = True
        self._network.boot(machine, before_docker_responds)
        self._judge.is_booting = False
        self._commands.settle()

    def _mount(self, machine: Machine) -> None:
        self._note(machine, "mount the disk")
        machine.disks.mounted = machine.disks.data_disk

    def _regain_all(self) -> bool:
        lost = [machine for machine in self._network.machines.values() if machine not in self._network.connected]
        for machine in lost:
            if machine.is_cut_off:
                self._note(machine, "the line returns")
                self._network.reconnect(machine)
                self._commands.settle()
            else:
                self._boot(machine)
        return bool(lost)

    def _perhaps_remove_hosts(self) -> None:
        is_any_dead = self._network.dead_peers or len(self._network.running) < len(NICKNAMES)
        if is_any_dead and self._chance.random() < 0.5:
            self._commands.remove_hosts(self._chance.choice(self._network.connected))


def keeps_promises(seed: int) -> bool:
    """Play one history, and print it if it breaks a promise."""
    try:
        with contextlib.redirect_stderr(io.StringIO()):
            Operator(seed).play()
    except Broken as broken:
        print(broken, end="\n\n", flush=True)
        return False
    except Exception as error:
        error.add_note(f"seed {seed}")
        raise
    return True


def main() -> int:
    """Play a range of seeds."""
    first, count = map(int, sys.argv[1:])
    kept = sum(map(keeps_promises, range(first, first + count)))
    print(f"{kept} of {count} histories keep all promises")
    return int(kept < count)


if __name__ == "__main__":
    sys.exit(main())
