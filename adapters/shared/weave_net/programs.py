"""Runs an external program, such as `ip`, and returns its output, for the migration of a host from Weave Net."""

import shlex
import subprocess

from adapters.shared.command_line import Failure


def run(*command: str, stdin: str = "") -> str:
    """Return the output of a program. Raises: Failure."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, start_new_session=True)
    except OSError as error:
        raise Failure(f"cannot run {command[0]}: {error.strerror}") from error
    if done.returncode:
        raise Failure(f"{shlex.join(command)}: {done.stderr.strip()}")
    return done.stdout
