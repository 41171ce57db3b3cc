"""Runs the host's own programs as root, in a container of an empty image that sees only the storage in question.

That needs neither sudo nor a registry. Docker's archive API is no alternative: it silently drops extended attributes
and unreadable files. Scripts are constants, and get all names as arguments. The caller holds the host's lock.
"""

import contextlib
import fcntl
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import IO

from adapters.shared.command_line import Failure
from adapters.tools.compose.engine import run
from adapters.tools.compose.host_directory import HOST_DIRECTORY

IMAGE, LABEL = "weave.invalid/empty", "weave.transfer"
EMPTY_ARCHIVE = "\0" * 1024
PROGRAM_DIRECTORIES = ("/usr", "/bin", "/lib", "/lib64")
OPTIONS = ("--rm", "--read-only", "--network=none", "--log-driver=none", "--security-opt=label=disable")
ALL_ATTRIBUTES = "--cap-add=SYS_ADMIN"
"""Without it, the extended attributes `trusted.*` are invisible, and `security.*` cannot be written."""
PIPE_PREFIX = ".pipe-"
"""Archives pass through named pipes. Docker's standard streams would copy them through three more processes."""
PIPE_SIZE = 1 << 20
REDIRECTIONS = {"": "", "rb": "exec 3>/pipe; echo; exec >&3; ", "wb": "exec </pipe; echo; "}
"""By the mode of our end, how a script opens the pipe and reports that."""
ERROR_SIZE_MAX = 300
REMOVAL_ATTEMPTS = 30


@dataclass(frozen=True, slots=True)
class Job:
    """One run of a shell script."""

    purpose: str
    """Completes the message "cannot …"."""
    script: str
    args: Sequence[str] = ()
    mounts: Sequence[str] = ()
    """Results of `mount_option`."""


def mount_option(kind: str, source: str, target: str, *, is_writable: bool = False) -> str:
    """Return an option of `docker run`. Unlike `--volume`, it takes any path, and creates none."""
    fields = [f"type={kind}", f"target={target}"]
    if source:
        fields.append(f"source={source}")
    if not is_writable:
        fields.append("readonly")
    return "--mount=" + ",".join('"' + field.replace('"', '""') + '"' for field in fields)


def prepare() -> None:
    """Create the image, and remove what a killed run has left. Raises: Failure."""
    for container in run("docker", "ps", "--all", "--quiet", f"--filter=label={LABEL}").split():
        _remove(container)
    # Those of another user stay, and do no harm.
    for directory in HOST_DIRECTORY.glob(f"{PIPE_PREFIX}*"):
        shutil.rmtree(directory, ignore_errors=True)
    if not run("docker", "images", "--quiet", IMAGE):
        run("docker", "import", "-", IMAGE, stdin=EMPTY_ARCHIVE)


def output_of(job: Job) -> str:
    """Run a job, and return its short output. Raises: Failure."""
    with _Container(job) as container:
        return container.finish()


@contextlib.contextmanager
def piped(job: Job, mode: str) -> Iterator[IO[bytes]]:
    """Run a job, and yield its unbuffered output ("rb") or input ("wb"). Raises: Failure, OSError."""
    with tempfile.TemporaryDirectory(prefix=PIPE_PREFIX, dir=HOST_DIRECTORY) as directory:
        path = os.path.join(directory, "pipe")
        os.mkfifo(path)
        # The directory is private, and the container's root may be mapped to another user.
        os.chmod(path, 0o666)
        # While both ends are open, no open(2) blocks, even if the container never starts.
        with open(path, "r+b", buffering=0) as both_ends, open(path, mode, buffering=0) as pipe:
            # Beyond the user's quota, the default size is only slower.
            with contextlib.suppress(PermissionError):
                fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, PIPE_SIZE)
            with _Container(job, mount_option("bind", path, "/pipe", is_writable=True), mode) as container:
                container.await_pipe()
                both_ends.close()
                try:
                    yield pipe
                except BrokenPipeError:
                    container.finish()
                    raise Failure(f"cannot {job.purpose}: the archive has ended early") from None
                pipe.close()
                container.finish()


class _Container:
    """A running job, which does not outlive the `with` block."""

    def __init__(self, job: Job, pipe_mount: str = "", pipe_mode: str = "") -> None:
        self._job, self._name, self._errors = job, f"weave-transfer-{os.urandom(6).hex()}", b""
        mounts = [mount_option("bind", path, path) for path in PROGRAM_DIRECTORIES if os.path.exists(path)]
        mounts += filter(None, (*job.mounts, pipe_mount))
        script = REDIRECTIONS[pipe_mode] + job.script
        # Only archives pass through a pipe.
        options = (*OPTIONS, ALL_ATTRIBUTES) if pipe_mode else OPTIONS
        command = ("docker", "run", *options, f"--name={self._name}", f"--label={LABEL}", *mounts, IMAGE)
        # In a session of its own, Ctrl-C cannot end the client while the container keeps writing.
        self._client = subprocess.Popen(
            (*command, "sh", "-ec", script, "sh", *job.args),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        self._error_reader = threading.Thread(target=self._read_errors, daemon=True)
        self._error_reader.start()

    def __enter__(self) -> _Container:
        return self

    def __exit__(self, *_: object) -> None:
        with self._client:
            # The client may not have created the container yet.
            for _attempt in range(REMOVAL_ATTEMPTS):
                if self._client.poll() is None:
                    _remove(self._name)
                    self._error_reader.join(timeout=1)
            self._client.kill()
            self._error_reader.join()

    def await_pipe(self) -> None:
        """Wait until the script has opened its end of the pipe."""
        assert self._client.stdout is not None
        if not self._client.stdout.readline():
            self.finish()

    def finish(self) -> str:
        """Wait until the script has succeeded, and return its output."""
        assert self._client.stdout is not None
        output = self._client.stdout.read()
        self._error_reader.join()
        if status := self._client.wait():
            reason = self._errors.decode(errors="replace").strip() or f"exit status {status}"
            raise Failure(f"cannot {self._job.purpose}: {reason}")
        return output.decode(errors="replace")

    def _read_errors(self) -> None:
        """Keep the first errors in memory, because the disk may be full."""
        assert self._client.stderr is not None
        for line in self._client.stderr:
            if len(self._errors) < ERROR_SIZE_MAX:
                self._errors += line


def _remove(container: str) -> None:
    # This fails if Docker is already removing it.
    subprocess.run(("docker", "rm", "--force", container), stdin=subprocess.DEVNULL, capture_output=True)
