"""What a seed chooses: the features in use, and each round's fault and Docker commands. Nothing here does I/O."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random

from tests.chaos.containers import ATTACHMENTS, ROLES, Container, run_command
from tests.chaos.faults import FAULTS
from tests.chaos.hosts import HOSTS

FEATURES = (
    *("policy", "service", "expose", "password", "lock", "shared-labels", "live-restore", "previous-release", "nat"),
    *ATTACHMENTS,
)
UPDATER, UPDATED_SHARE = "updater", 0.25
"""The command that stands for `updater.py`, and its share of the commands for a running container."""
SLOTS = 3
"""The most containers on a host that commands act on."""
DURATIONS_S = (1, 1, 7, 7, 20)
"""Below and above the five seconds after which names are withheld, and below the minute for which routes are kept."""


@dataclass(frozen=True, slots=True)
class Step:
    """One Docker command. Earlier commands may have failed, so it is chosen when the container's state is known."""

    host: str
    slot: int
    delay_s: float
    attachment: str
    """For a new container."""
    seed: int

    def command(self, containers: Sequence[Container], round_number: int) -> str:
        """Return a command that is valid for the container in this slot, or that creates one."""
        rng, prefix = Random(self.seed), f"{self.host}-slot{self.slot}-"
        new_name = f"{prefix}{round_number}"
        container = next((container for container in containers if container.name.startswith(prefix)), None)
        if container is None:
            return run_command(new_name, self.attachment, rng.choice(ROLES), rng.choice(("no", "unless-stopped")))
        name, attachment = container.name, ATTACHMENTS[container.attachment]
        choices = [f"rm -f {name}", f"rename {name} {new_name}"]
        if container.status in ("dead", "removing"):
            # A fault has interrupted its removal, and Docker allows nothing else.
            choices = [f"rm -f {name}"]
        elif container.status == "paused":
            choices = [f"unpause {name}"]
        elif attachment.network and attachment.network not in container.networks:
            choices += [f"network connect --alias={container.role} {attachment.network} {name}"] * 4
        elif container.status == "running":
            # Docker 20.10 creates a container on one network only.
            if list(container.networks) == [attachment.network] and rng.random() < UPDATED_SHARE:
                return f"{UPDATER} {name}"
            choices += [f"{verb} {name}" for verb in ("stop", "kill", "restart", "restart", "pause")]
            choices += [f"network {'disconnect' if 'local' in container.networks else 'connect'} local {name}"]
            if attachment.network:
                choices.append(f"network disconnect {attachment.network} {name}")
        else:
            choices += [f"start {name}"] * 4
        return f"{attachment.client} {rng.choice(choices)}"


@dataclass(frozen=True, slots=True)
class Round:
    """One fault, and the commands that run meanwhile."""

    fault: str
    victim: str
    delay_s: float
    duration_s: int
    steps: tuple[Step, ...]


@dataclass(frozen=True, slots=True)
class Plan:
    """A whole run."""

    features: tuple[str, ...]
    previous_host: str | None
    """The host that starts with the previous release."""
    rounds: tuple[Round, ...]
    """The first one has no fault, and creates the containers."""

    @property
    def attachments(self) -> list[str]:
        return [name for name in ATTACHMENTS if name in self.features]


def choose(seed: int, rounds: int, features: Sequence[str] = (), faults: Sequence[str] = ()) -> Plan:
    """Return the plan of a seed. `features` replaces its features, and `faults` are injected in turn."""
    # Each feature has its own generator, so that a new feature does not change the others.
    features = features or [name for name in FEATURES if Random(f"{seed} {name}").random() < 0.5]
    attachments = [name for name in ATTACHMENTS if name in features] or list(ATTACHMENTS)
    rng = Random(seed)
    previous_host = rng.choice(HOSTS) if "previous-release" in features else None
    planned = [Round("none", HOSTS[0], 0, 0, tuple(_steps(rng, attachments, 0)))]
    not_upgraded = previous_host
    possible = [name for name, fault in FAULTS.items() for _ in range(fault.weight)]
    possible = [name for name in possible if "shared-labels" in features or not name.endswith("-discovery")]
    for index in range(rounds):
        fault, victim, duration_s = rng.choice(possible), rng.choice(HOSTS), rng.choice(DURATIONS_S)
        fault = faults[index % len(faults)] if faults else fault
        if victim == not_upgraded and not faults and rng.random() < 0.5:
            fault = "upgrade"
        # The previous release has known bugs, so its only fault is its upgrade.
        if not_upgraded and fault == "upgrade":
            victim, not_upgraded = not_upgraded, None
        elif victim == not_upgraded:
            victim = next(host for host in HOSTS if host != victim)
        planned.append(Round(fault, victim, rng.uniform(0, 2), duration_s, tuple(_steps(rng, attachments, 3))))
    return Plan(tuple(name for name in FEATURES if name in (*features, *attachments)), previous_host, tuple(planned))


def _steps(rng: Random, attachments: Sequence[str], delay_max_s: float) -> Iterator[Step]:
    for host in HOSTS:
        for slot in rng.sample(range(SLOTS), 2):
            yield Step(host, slot, rng.uniform(0, delay_max_s), rng.choice(attachments), rng.getrandbits(32))
