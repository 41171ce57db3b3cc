"""The base of the tests' fake machines: a set of namespaces on this kernel, held by an init process.

A subclass chooses the namespaces, and provides a shell script that prepares the file system. Booting, running commands
and cutting the power work the same for all of them.
"""

import os
import select
import subprocess
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

from adapters.shared.pidfd import pidfd_open
from tests.support.timeouts import SLOW_TIMEOUT_S

DIE_WITH_PARENT = ("setpriv", "--pdeathsig=KILL")
"""A command prefix that keeps a process from outliving a test that is interrupted or times out."""
REAPER = "sleep infinity & while :; do wait; done"
"""An init process that only reaps orphans, as bash does while it waits."""


class Machine:
    """A machine that runs from `_power_on` to `power_off`."""

    namespaces: tuple[str, ...] = ("--mount", "--uts", "--ipc", "--pid", "--net")
    """Options of `unshare`. Without `--net`, the wrapper of `_power_on` must enter an existing network namespace."""
    timeout_s = SLOW_TIMEOUT_S
    """The default limit for one command."""

    def __init__(self, name: str, environment: Sequence[str] = ()) -> None:
        """`environment` holds the arguments of `env` for every command, such as `-i` and `NAME=VALUE`."""
        self.name = name
        self._environment = environment
        self._unshare: subprocess.Popen[bytes] | None = None

    def command(self, *args: str) -> tuple[str, ...]:
        """Return the command line that runs a program on the machine."""
        namespaces = dict.fromkeys((*self.namespaces, "--net"))
        return ("nsenter", f"--target={self.pid}", *namespaces, "--root", "--wd", "env", *self._environment, *args)

    def try_run(
        self, *args: str, data: bytes = b"", timeout_s: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a command with `data` as its standard input, and wait until it exits."""
        timeout_s = timeout_s or self.timeout_s
        result = subprocess.run(self.command(*args), input=data, capture_output=True, timeout=timeout_s, check=False)
        stdout, stderr = (output.decode().replace("\r\n", "\n") for output in (result.stdout, result.stderr))
        return subprocess.CompletedProcess(args, result.returncode, stdout, stderr)

    def __call__(self, *args: str, data: bytes = b"") -> str:
        """Run a command that must succeed, and return its standard output."""
        result = self.try_run(*args, data=data)
        assert result.returncode == 0, f"{self.name}: {' '.join(args)}: {result.stdout}{result.stderr}"
        return result.stdout.strip()

    def succeeds(self, *args: str) -> bool:
        """Run a command, and return whether it exits with status 0."""
        return self.try_run(*args).returncode == 0

    def spawn(self, *args: str, log: Path) -> subprocess.Popen[bytes]:
        """Start a daemon, and append its output to `log`."""
        with log.open("a") as file:
            command = self.command(*args)
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True)

    def power_off(self) -> None:
        """Kill the init process, unless it is dead. With a PID namespace, the kernel kills all other processes too."""
        if self._unshare is None:
            return
        self._unshare.kill()
        self._unshare.wait()
        self._unshare = None
        has_exited, _, _ = select.select([self._pidfd], [], [], self.timeout_s)
        os.close(self._pidfd)
        assert has_exited, f"{self.name} is still running"

    def _power_on(
        self, setup: str, *args: str | Path, init: str = REAPER, wrapper: Sequence[str] = (), log: Path | None = None
    ) -> None:
        """Create the namespaces, run the script `setup` with `args` in them, and return when it has finished.

        The same shell then runs `init`. `wrapper` is a command prefix that executes `unshare` without forking.
        """
        script = f"set -e\n{setup}\ncd /\necho ready\nexec >&2\n{init}"
        command = (*wrapper, "unshare", *self.namespaces, "--fork", "--kill-child", "bash", "-c", script, "init", *args)
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("WEAVE_", "DOCKER_"))}
        with log.open("a") if log else nullcontext() as stderr:
            unshare = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=stderr, env=environment
            )
        assert unshare.stdout is not None
        with unshare.stdout as stdout:
            is_ready = select.select([stdout], [], [], self.timeout_s)[0] and stdout.readline() == b"ready\n"
        if not is_ready:
            unshare.kill()
            raise AssertionError(f"{self.name} did not boot; see {log or 'standard error'}")
        self.pid = int(Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children").read_text())
        """The PID of the init process, as seen from outside the machine."""
        self._unshare, self._pidfd = unshare, pidfd_open(self.pid)
