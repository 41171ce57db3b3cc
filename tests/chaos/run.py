"""Plays a plan on real hosts, prints each step, and fails at the first round after which something is wrong."""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.chaos import updater
from tests.chaos.busy import keep_busy
from tests.chaos.comparison import differences
from tests.chaos.containers import ROLES, run_command
from tests.chaos.faults import FAULTS, Outage
from tests.chaos.hosts import Cluster, Host, boot
from tests.chaos.plan import UPDATER, Plan, Round

AGREEMENT_TIMEOUT_S = 75.0
"""Longer than the agent's slowest repair, its sweep of the kernel every 60 s."""
POLL_INTERVAL_S = 2.0


def play(plan: Plan, docker: str, directory: Path) -> None:
    """Run a plan with one of `DOCKERS`, and leave the logs in `directory`. Raises: AssertionError, TimeoutExpired."""
    _print(f"features: {','.join(plan.features)}; on the previous release: {plan.previous_host or 'no host'}")
    with boot(docker, directory, plan.features, plan.previous_host) as cluster:
        cluster.launch()
        try:
            run = _Run(cluster, plan)
            for number, round_ in enumerate(plan.rounds):
                run.play_round(number, round_)
            run.remove_containers()
        except subprocess.TimeoutExpired:
            for host in cluster.hosts.values():
                host.save_docker_stacks()
            raise


class _Run:
    def __init__(self, cluster: Cluster, plan: Plan) -> None:
        self._cluster, self._plan = cluster, plan
        self._names: set[str] = set()
        self._busy: list[str] = []
        for host_index, host in enumerate(cluster.hosts.values()):
            for index, attachment in enumerate(plan.attachments, host_index):
                self._busy.append(f"{host.name}-busy-{attachment}")
                host.machine(
                    *run_command(self._busy[-1], attachment, ROLES[index % len(ROLES)], "unless-stopped").split()
                )
        self._await_agreement()

    def play_round(self, number: int, round_: Round) -> None:
        """Run the commands during the fault. Only those on the faulty host may fail."""
        cluster, fault, victim = self._cluster, FAULTS[round_.fault], self._cluster.hosts[round_.victim]
        _print(f"round {number}: {round_.fault} on {victim.name}, {round_.duration_s} s")
        stops_containers = round_.fault == "restart-docker" and "live-restore" not in cluster.features
        containers = cluster.containers()
        with keep_busy(cluster, victim.name, Outage.ALL if stops_containers else fault.outage) as losses:
            with ThreadPoolExecutor(len(round_.steps)) as pool:
                results = []
                for step in round_.steps:
                    host = cluster.hosts[step.host]
                    command = step.command(containers, number)
                    results.append(pool.submit(_run_command, host, command, step.delay_s))
                # A machine dies with the thread that booted it, so the fault runs in this one.
                time.sleep(round_.delay_s)
                _print("  the fault begins")
                fault.inject(victim, round_.duration_s)
                _print("  the fault is repaired")
            self._await_agreement()
        assert not losses, "\n".join(("the busy containers were interrupted:", *losses))
        for step, result in zip(round_.steps, results, strict=True):
            is_excused = step.host == victim.name and round_.fault != "none"
            assert result.result() or is_excused, f"a command failed on {step.host}, which had no fault"

    def remove_containers(self) -> None:
        """Check that all hosts can still attach containers, and that nothing is left when all are removed."""
        _print("finally: one more container of each kind, then none")
        for host in self._cluster.hosts.values():
            for attachment in self._plan.attachments:
                host.machine(*run_command(f"{host.name}-last-{attachment}", attachment, "db", "no").split())
        self._await_agreement()
        # The doctor takes too long to run in every round.
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda host: host.weave("doctor"), self._cluster.hosts.values()))
        _print("  the doctor finds no error")
        for host in self._cluster.hosts.values():
            # Docker 20.10 can deadlock when it removes several at once. Source: moby issue 46661.
            host.machine("sh", "-c", "docker ps -aq | xargs -rn1 docker rm -f")
        self._busy.clear()
        self._await_agreement()

    def _await_agreement(self) -> None:
        self._names.update(container.name for container in self._cluster.containers())
        started = time.monotonic()
        while found := differences(self._cluster, sorted(self._names), self._busy):
            heading = f"after {AGREEMENT_TIMEOUT_S:.0f} s, the network still differs from Docker:"
            assert time.monotonic() < started + AGREEMENT_TIMEOUT_S, "\n".join((heading, *found))
            time.sleep(POLL_INTERVAL_S)
        _print(f"  the network agrees with Docker after {time.monotonic() - started:.0f} s")
        for host in self._cluster.hosts.values():
            _, marker, rest = host.log().partition("Traceback")
            assert not marker, f"{host.name} logged a traceback:\n{marker}{rest[:3000]}"


def _run_command(host: Host, command: str, delay_s: float) -> bool:
    time.sleep(delay_s)
    _print(f"  {host.name}: {command}")
    program, *args = command.split()
    if program == UPDATER:
        result = host.machine.try_run("python3", "-", *args, data=Path(updater.__file__).read_bytes())
    else:
        result = host.machine.try_run(program, *args)
    if result.returncode:
        _print(f"  {host.name}: {command}: exit status {result.returncode}: {result.stderr.strip()}")
    return result.returncode == 0


def _print(text: str) -> None:
    print(f"{time.strftime('%T')} {text}\n", end="", flush=True)
