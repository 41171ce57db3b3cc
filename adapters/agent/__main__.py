"""The agent's entry point: `python -P -m adapters.agent SUBCOMMAND ARG...`.

The `weave` CLI executes this program for the subcommands below. By then it has validated the arguments, done the work
that does not need the agent's code, and removed the password from the command line.
"""

import ctypes
import faulthandler
import gc
import pkgutil
import sys

from adapters.agent.wiring import libraries
from adapters.shared.command_line import Failure, print_stderr, run_program

VERBS = {
    "agent": "adapters.agent.subcommands.agent:agent",
    "stop": "adapters.agent.subcommands.stop_and_reset:stop",
    "reset": "adapters.agent.subcommands.stop_and_reset:reset",
    "uninstall": "adapters.agent.subcommands.stop_and_reset:uninstall",
    "disconnect": "adapters.agent.subcommands.stop_and_reset:disconnect",
    "setup": "adapters.agent.subcommands.setup:setup",
    "setup-cni": "adapters.agent.subcommands.setup:setup_cni",
    "setup-podman": "adapters.agent.subcommands.setup:setup_podman",
    "doctor": "adapters.agent.subcommands.doctor:doctor",
    "at": "adapters.agent.subcommands.history:at",
    "why": "adapters.agent.subcommands.history:why",
}
"""The handler of each subcommand. Only its module is imported, because importing the whole agent takes a second."""
COLLECT_AFTER = 10_000
"""The garbage collector's generation 0 threshold. With Python's default of 700, it would scan the modules that are
being imported over and over, and later the facts of a large network: a million objects without cycles."""
M_ARENA_MAX = -8
"""Source: mallopt(3)."""


def main(args: list[str]) -> int:
    """Run a subcommand; return the exit status."""
    try:
        status: int = pkgutil.resolve_name(VERBS[args[0]])(args[1:])
    except Failure as error:
        print_stderr(str(error))
        return 1
    return status


def _use_one_heap() -> None:
    """glibc gives each thread a heap, to avoid contention. Under Python's global lock, that only wastes memory."""
    libc = ctypes.CDLL(None)
    # musl has only one heap, and lacks this function.
    if hasattr(libc, "mallopt"):
        libc.mallopt(M_ARENA_MAX, 1)


if __name__ == "__main__":
    if sys.stderr is not None:
        # Log a fatal signal such as SIGBUS or SIGSEGV, with the stack of each thread.
        faulthandler.enable()
    gc.set_threshold(COLLECT_AFTER)
    _use_one_heap()
    libraries.omit_unused_parts()
    sys.exit(run_program(lambda: main(sys.argv[1:])))
