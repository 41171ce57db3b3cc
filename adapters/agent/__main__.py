"""The agent's entry point: `python -P -m adapters.agent SUBCOMMAND ARG...`.

The `weave` CLI executes this program for the subcommands below. By then it has validated the arguments, done the work
that does not need the agent's code, and removed the password from the command line.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from adapters.agent.subcommands import agent, doctor, history, setup, stop_and_reset
from adapters.shared.command_line import Failure, print_stderr, run_program

VERBS: dict[str, Callable[[list[str]], int]] = {
    "agent": agent.agent,
    "stop": stop_and_reset.stop,
    "reset": stop_and_reset.reset,
    "uninstall": stop_and_reset.uninstall,
    "setup": setup.setup,
    "setup-cni": setup.setup_cni,
    "setup-podman": setup.setup_podman,
    "doctor": doctor.doctor,
    "at": history.at,
    "why": history.why,
}


def main(args: list[str]) -> int:
    """Run a subcommand; return the exit status."""
    try:
        return VERBS[args[0]](args[1:])
    except Failure as error:
        print_stderr(str(error))
        return 1


if __name__ == "__main__":
    sys.exit(run_program(lambda: main(sys.argv[1:])))
