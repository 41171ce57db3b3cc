"""What the commands on both hosts of a transfer do alike: meet, lock the host, survey it, and run the dialogue."""

import contextlib
import os
import signal
from collections.abc import Callable, Collection, Iterator, Sequence

from adapters.shared.command_line import Failure
from adapters.tools.compose import agent
from adapters.tools.compose.host_directory import locked
from adapters.tools.compose.output import ERRORS, explain
from adapters.tools.compose.plan import Request
from adapters.tools.compose.transfer.channel import SILENCE_S, Channel
from adapters.tools.compose.transfer.checks import Side, identify
from adapters.tools.compose.transfer.containers import Containers
from adapters.tools.compose.transfer.dialogue import Event, State, event_of
from adapters.tools.compose.transfer.disk import Disk
from adapters.tools.compose.transfer.executor import Executor
from adapters.tools.compose.transfer.messages import Hello, Options
from adapters.tools.compose.transfer.record import RecordFile, load_partial_copies
from adapters.tools.compose.workspace import Workspace

LOCK_WAIT_S = 2 * SILENCE_S
"""The receiver of a broken connection exits within this time. Two hosts that send to each other would wait forever."""
INTERRUPTS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Session(contextlib.ExitStack):
    """One host's end of a transfer. Closing it releases the host's lock. Raises: any of `ERRORS`."""

    def __init__(self, workspace: Workspace, channel: Channel, options: Options) -> None:
        super().__init__()
        self.workspace, self.channel, self.options = workspace, channel, options
        self._containers, self._records = Containers(workspace.daemon), RecordFile(workspace.transfer_file)
        self.disk = Disk(workspace.daemon)
        self.killed: Sequence[str] = ()
        """The containers that `run` had to kill."""
        hosts, project = agent.hosts(), workspace.project.name
        self.me = hosts[0].name
        channel.send(Hello(hosts[0].peer, project))
        self._other = identify(channel.receive(Hello), project, hosts)
        channel.other = self._other.name

    def request(self, words: Sequence[str], arriving: Collection[str] = ()) -> Request:
        """Return the request of the ordinary run that the transfer extends."""
        options = self.options
        return Request(
            words,
            is_forced=options.is_forced,
            pulls=options.pulls,
            waits=options.waits,
            timeout_s=options.timeout_s,
            keeps_addresses=self.workspace.compose.has_endpoint_options,
            arriving=arriving,
        )

    def survey(self, request: Request) -> Side:
        """Fetch the images, lock the host, and return its state."""
        workspace = self.workspace
        if not self.options.is_dry_run:
            plan, situation = workspace.plan_up(request)
            workspace.runner(situation).run(plan.downloads)
        with _deadline(LOCK_WAIT_S, "another 'weave compose-up' is still running: repeat this when it has finished"):
            self.enter_context(locked(workspace.daemon.address))
        self.disk.prepare()
        plan, situation = workspace.plan_up(request)
        return Side(
            project=workspace.project,
            situation=situation,
            plan=plan,
            other=self._other,
            record=self._records.load(),
            containers=self._containers.all(),
            existing_paths=[
                source for source, path in situation.paths.items() if path.has_files or os.path.exists(source)
            ],
            architecture=os.uname().machine,
            partial_copies=load_partial_copies(workspace.project.name),
        )

    def run(self, side: Side, state: State, on_failure: Callable[[str], None]) -> State:
        """Execute the dialogue to its end, and return the final state. Each failure is reported before it is undone."""
        runner, directories = self.workspace.runner(side.situation), side.situation.directories
        executor = Executor(runner, self.channel, self.disk, self._containers, self._records, directories, self.close)
        while state.step is not None:
            try:
                executor.execute(state.step)
                state = state.after(Event.SUCCEEDED)
            except ERRORS as error:
                _ignore_interrupts()
                on_failure(explain(error))
                state = state.after(event_of(error))
        _ignore_interrupts()
        self.killed = executor.killed
        return state


def fail_on_interrupts() -> None:
    """Make Ctrl-C, `kill` and a closed terminal fail the current step, so that it is undone."""

    def interrupt(number: int, _frame: object) -> None:
        _ignore_interrupts()
        raise Failure(f"interrupted by {signal.Signals(number).name}")

    for number in INTERRUPTS:
        # `nohup` must keep its effect.
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, interrupt)


def _ignore_interrupts() -> None:
    for number in INTERRUPTS:
        signal.signal(number, signal.SIG_IGN)


@contextlib.contextmanager
def _deadline(limit_s: int, message: str) -> Iterator[None]:
    def expire(_number: int, _frame: object) -> None:
        raise Failure(message)

    signal.signal(signal.SIGALRM, expire)
    signal.alarm(limit_s)
    try:
        yield
    finally:
        signal.alarm(0)
