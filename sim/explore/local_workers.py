"""Runs simulations, one per random seed, in parallel in local worker processes.

Each worker runs one simulation at a time, so if it dies, the parent can report which seed it was running. A dead worker
is replaced. Workers are spawned, not forked, so the parent can be a notebook or a script. Each worker is in its own
Unix session (`setsid`), so Ctrl-C reaches only the parent.
"""

import os
import selectors
import signal
import subprocess
import sys
import time
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from sim.explore.results import Finding, Lost, finding_of
from sim.explore.worker_process import READY

SEED_MAX_S = 900
"""A seed normally takes seconds. After this time it is assumed to hang."""
WHY_SIZE_MAX = 300
"""Number of bytes from the end of a dead worker's standard error that are reported."""
READ_SIZE = 1 << 16


class EngineError(Exception):
    """No seeds can be run. The message gives the reason and the remedy."""


@dataclass
class _Worker:
    """A worker process."""

    process: subprocess.Popen[bytes]
    errors: IO[bytes]
    """Its standard error."""
    received: bytes = b""
    """An incomplete line of its output."""
    is_ready: bool = False
    seed: int | None = None
    begun_s: float = 0.0


class Workers:
    """An engine that yields results from local processes in order of completion."""

    def __init__(self, jobs: int, profile: str, command: tuple[str, ...] = ()) -> None:
        """`command` starts a worker. Only tests override it."""
        self.jobs = jobs
        self._command = command or (sys.executable, "-m", "sim.explore.worker_process", profile)
        self._workers: list[_Worker] = []
        self._selector = selectors.DefaultSelector()

    @property
    def pids(self) -> tuple[int, ...]:
        """Return the process ids of the running workers."""
        return tuple(worker.process.pid for worker in self._workers)

    def run(self, seeds: Iterable[int]) -> Generator[Finding | Lost]:
        """Run seeds. Raises: EngineError."""
        todo = iter(seeds)
        try:
            for _ in range(self.jobs):
                self._begin(todo)
            while self._workers:
                for key, _ in self._selector.select(timeout=1):
                    worker: _Worker = key.data
                    data = os.read(key.fd, READ_SIZE)
                    if data:
                        yield from self._read_results(worker, data, todo)
                    else:
                        yield from self._replace_dead(worker, todo)
                self._kill_timed_out()
        finally:
            for worker in tuple(self._workers):
                self._end(worker)

    def _begin(self, todo: Iterator[int]) -> None:
        """Start a worker on the next seed, if there is one."""
        seed = next(todo, None)
        if seed is not None:
            self._assign(self._start(), seed)

    def _start(self) -> _Worker:
        # The worker must import this copy of the code, whatever its working directory is.
        paths = [str(Path(__file__).parents[2]), *filter(None, [os.environ.get("PYTHONPATH")])]
        errors = TemporaryFile()  # noqa: SIM115  # closed with the worker
        process = subprocess.Popen(
            self._command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(paths)},
            start_new_session=True,
        )
        worker = _Worker(process, errors)
        self._workers.append(worker)
        assert process.stdout is not None, "it is a pipe"
        self._selector.register(process.stdout, selectors.EVENT_READ, worker)
        return worker

    def _assign(self, worker: _Worker, seed: int) -> None:
        worker.seed, worker.begun_s = seed, time.monotonic()
        assert worker.process.stdin is not None, "it is a pipe"
        try:
            worker.process.stdin.write(f"{seed}\n".encode())
            worker.process.stdin.flush()
        except BrokenPipeError:
            # The worker has died. The next read returns end of file.
            return

    def _read_results(self, worker: _Worker, data: bytes, todo: Iterator[int]) -> Iterator[Finding]:
        *lines, worker.received = (worker.received + data).split(b"\n")
        for line in lines:
            if not worker.is_ready:
                assert line == READY.encode(), f"a worker began with {line!r}"
                worker.is_ready = True
                continue
            finding = finding_of(line.decode())
            assert finding.result.seed == worker.seed, "one seed at a time"
            seed = next(todo, None)
            if seed is None:
                self._end(worker)
            else:
                self._assign(worker, seed)
            yield finding

    def _replace_dead(self, worker: _Worker, todo: Iterator[int]) -> Iterator[Lost]:
        """Report the seed of a dead worker as lost, and start a replacement. Raises: EngineError."""
        status = worker.process.wait()
        worker.errors.seek(0)
        stderr_tail = worker.errors.read().decode(errors="replace").strip()[-WHY_SIZE_MAX:]
        if not worker.is_ready:
            text = f"cannot start workers: {' '.join(self._command)} ended with {_ending(status)}"
            raise EngineError(f"{text}: {stderr_tail}" if stderr_tail else text)
        seed, has_timed_out = worker.seed, time.monotonic() - worker.begun_s > SEED_MAX_S
        self._end(worker)
        assert seed is not None, "idle workers are stopped at once"
        self._begin(todo)
        ending = f"timed out after {SEED_MAX_S} s" if has_timed_out else _ending(status)
        yield Lost(seed, f"{ending}: {stderr_tail}" if stderr_tail else ending)

    def _kill_timed_out(self) -> None:
        for worker in self._workers:
            if time.monotonic() - worker.begun_s > SEED_MAX_S:
                worker.process.kill()

    def _end(self, worker: _Worker) -> None:
        self._workers.remove(worker)
        process = worker.process
        assert process.stdin is not None, "it is a pipe"
        assert process.stdout is not None, "it is a pipe"
        self._selector.unregister(process.stdout)
        process.kill()
        process.wait()
        for file in (process.stdin, process.stdout, worker.errors):
            try:
                file.close()
            except BrokenPipeError:
                # Unflushed input for a dead worker can be discarded.
                continue


def _ending(status: int) -> str:
    if status >= 0:
        return f"exit status {status}"
    name = signal.Signals(-status).name
    return f"{name}: killed, or out of memory" if -status == signal.SIGKILL else name
