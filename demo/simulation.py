"""`make demo-sim`: narrates a partition and its healing in the simulator, and writes the timeline as a web page.

The simulator runs the agent's real decision logic in virtual time, so this needs no privileges and no kernel features.
Every table shows the state of the simulated hosts at that moment.
"""

import sys
import tempfile
from pathlib import Path

from core.replica import Replica
from core.types import address_text
from core.views.status import Status
from sim import HostSpec, Report, Scenario, Step, show
from sim.actions import Attach, Heal, Split
from sim.run import Run

BUILD = Path(__file__).resolve().parent.parent / "build"
TIMELINE = "demo-sim.html"
A, B, C = range(3)
SCENARIO = Scenario(
    seed="1",
    hosts=(HostSpec("A"), HostSpec("B", (A,)), HostSpec("C", (A, B))),
    universe="10.32.0.0/24",
    ring="seed",
    until_ms=25_000,
    steps=(
        Step(2_000, Attach(A, "web")),
        Step(5_000, Split((C,))),
        Step(8_000, Attach(A, "shop")),
        Step(8_000, Attach(C, "mail")),
        Step(12_000, Heal()),
    ),
)
CHAPTERS = (
    (4_000, "Three hosts have connected. A has started the container 'web', and all hosts know its address"),
    (11_000, "C is cut off. A has started 'shop', and C 'mail': each side allocates addresses without the other"),
    (20_000, "The partition has healed, and the hosts have merged their state"),
)
"""The virtual times in milliseconds at which the hosts are inspected, and what has happened until then."""
CONCLUSION = """
Throughout these {events} events, the simulator has checked its invariants, such as that no address is allocated twice.
All of them hold. The timeline shows every message; open it in a browser: {timeline}

Next:  sudo make demo               real agents and real packets, on Linux
       docs/tutorial/simulator.md   write your own scenario, inject a bug, and let the simulator find it"""


def main() -> int:
    """Run the demo; return the exit status."""
    run = Run(SCENARIO)
    for at_ms, text in CHAPTERS:
        run.until(at_ms)
        print(f"\n== After {at_ms // 1000} virtual seconds. {text}")
        for status in _statuses(run):
            print(f"  {status.config.nickname} knows {_containers(status)}")
    report = run.play()
    timeline = _save_timeline(report)
    if report.violation:
        print(f"\n{report}\nThe timeline is in {timeline}", file=sys.stderr)
        return 1
    print(CONCLUSION.format(events=report.events, timeline=timeline))
    return 0


def _statuses(run: Run) -> list[Status]:
    statuses = []
    for host in run.world.hosts:
        assert isinstance(host.replica, Replica)
        statuses.append(host.replica.describe(host.clock.at(run.world.now_us)))
    return statuses


def _containers(status: Status) -> str:
    """Return the containers of which a host has DNS records, in the order of their addresses."""
    containers = {record.address: record.container for record in status.names}
    return ", ".join(f"{container} at {address_text(address)}" for address, container in sorted(containers.items()))


def _save_timeline(report: Report) -> Path:
    """Write the timeline, and return its path."""
    picture = show(report)
    try:
        BUILD.mkdir(exist_ok=True)
        picture.save(path := BUILD / TIMELINE)
    except PermissionError:
        # An earlier `sudo make` may have created the directory.
        picture.save(path := Path(tempfile.mkdtemp(prefix="weavenet-"), TIMELINE))
    return path


if __name__ == "__main__":
    sys.exit(main())
