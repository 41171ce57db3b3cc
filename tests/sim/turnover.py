"""Builds and drives small simulated networks whose hosts come and go, one action at a time."""

from dataclasses import replace

from core.replica import Replica
from sim.actions import Action, HostIndex
from sim.checks.expectations import lines_of
from sim.run import Run
from sim.scenario import HostSpec, Scenario

TIMEOUT_S = 300
"""The removal timeout of ephemeral hosts."""


class Network:
    """Hosts `h0`, `h1`, …, one for each letter of `kinds`: `p` is permanent, `e` ephemeral; capitals start later.

    Each host dials all earlier hosts that run from the start. All invariants are checked continuously.
    """

    def __init__(self, kinds: str, universe: str = "10.32.0.0/12", **settings: object) -> None:
        hosts = tuple(
            HostSpec(
                f"h{index}",
                tuple(HostIndex(other) for other in range(index) if kinds[other].islower()),
                starts=kind.islower(),
                ephemeral_ms=TIMEOUT_S * 1000 * (kind in "eE"),
            )
            for index, kind in enumerate(kinds)
        )
        scenario = Scenario("1", hosts, universe, "consensus", 1 << 40, kernels=False, default_init=True)
        self.run = Run(replace(scenario, **settings))  # type: ignore[arg-type]
        self.wait(5)

    def do(self, *actions: Action, then_s: float = 3) -> None:
        for action in actions:
            assert self.run.simulation.apply(action), action
        self.wait(then_s)

    def wait(self, seconds: float) -> None:
        self.run.until(self.run.world.now_us // 1000 + int(seconds * 1000))

    def shows(self, host: int, part: str) -> tuple[str, ...]:
        return lines_of(self.run.simulation, self.run.world.hosts[host], part)

    def owners(self, host: int = 0) -> dict[str, int]:
        shares = (line.split()[:2] for line in self.shows(host, "owners"))
        return {name: int(count) for name, count in shares if int(count)}

    def address(self, host: int, user: str) -> str:
        """Return the address that was allocated to a user, or an empty string if the request is still pending."""
        return "".join(self.run.simulation.expected.users[host][user].addresses)

    def replica(self, host: int) -> Replica:
        replica = self.run.world.hosts[host].replica
        assert isinstance(replica, Replica)
        return replica
