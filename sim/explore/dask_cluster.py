"""Runs simulations, one per random seed, on a Dask cluster, in shards of several seeds.

Dask assigns tasks to workers, and retries the tasks of workers that disappear. This module verifies that all workers
run the same code as the client, isolates seeds that kill their worker, and submits only enough tasks to keep all
workers busy.
"""

import importlib.util
import logging
import threading
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice
from typing import Any

lazy from distributed import Client, KilledWorker, as_completed

from sim.explore.local_workers import EngineError
from sim.explore.results import Finding, Lost, code_id, find, finding_of, text_of

SHARD_SEEDS = 16
"""Seeds per task: enough to amortize the scheduling overhead, and few enough that a lost worker costs little."""
TASKS_PER_THREAD = 2
"""One running and one queued."""
CONNECT_S = 10
WORKERS_S = 60
"""How long to wait for the cluster's first worker."""

Task = Callable[[tuple[int, ...], str, str], list[str]]
"""Takes seeds, a profile and the client's code id, and returns the serialized findings in order."""
_ONE_AT_A_TIME = threading.Lock()
"""A worker may have several threads, which would only contend for the GIL."""


class OtherCode(Exception):
    """The worker's source code differs from the client's."""


def run_shard(seeds: tuple[int, ...], profile: str, code: str) -> list[str]:
    """Run seeds on a Dask worker. Raises: OtherCode."""
    if code != code_id():
        raise OtherCode(f"its code ({code_id()}) differs from the client's ({code})")
    with _ONE_AT_A_TIME:
        return [text_of(find(seed, profile)) for seed in seeds]


class Cluster:
    """An engine that yields results from a Dask cluster in order of completion."""

    def __init__(self, address: str, profile: str, task: Task = run_shard) -> None:
        """`address` is the scheduler's, such as `tcp://host:8786`. Only tests pass another `task`."""
        self._address = address
        self._profile = profile
        self._task = task

    def run(self, seeds: Iterable[int]) -> Generator[Finding | Lost]:
        """Run seeds. Raises: EngineError."""
        client = self._connect()
        try:
            yield from self._run(client, _shards(seeds))
        finally:
            # This also cancels the remaining tasks.
            client.close()

    def _connect(self) -> Any:
        """Connect, and wait for a worker. Returns Any because the package is optional. Raises: EngineError."""
        if importlib.util.find_spec("distributed") is None:
            text = "--engine dask needs the package 'distributed': run pip install '.[dask]' in the source directory"
            raise EngineError(text)
        # Closed connections are reported by this module instead.
        logging.getLogger("distributed").setLevel(logging.CRITICAL)
        try:
            client = Client(self._address, timeout=CONNECT_S, set_as_default=False)
        except (OSError, ValueError) as error:
            text = f"cannot reach a scheduler at {self._address}: start one with 'dask scheduler', or check the address"
            raise EngineError(f"{text} ({error})") from error
        try:
            client.wait_for_workers(1, timeout=WORKERS_S)
        except TimeoutError as error:
            client.close()
            text = f"the scheduler at {self._address} has no workers: start some with 'dask worker {self._address}'"
            raise EngineError(text) from error
        return client

    def _run(self, client: Any, shards: Iterator[tuple[int, ...]]) -> Iterator[Finding | Lost]:
        threads = sum(client.nthreads().values())
        running = {self._submit(client, shard): shard for shard in islice(shards, threads * TASKS_PER_THREAD)}
        done = as_completed(list(running), loop=client.loop)
        suspects: list[int] = []
        for future in done:
            shard = running.pop(future)
            findings = self._result(future)
            if isinstance(findings, str):
                suspects.extend(shard)
            else:
                yield from findings
            for more in islice(shards, 1):
                new = self._submit(client, more)
                running[new] = more
                done.add(new)
        # A dead worker fails all its tasks. Running each suspect alone identifies the seed that killed it.
        for seed in suspects:
            findings = self._result(self._submit(client, (seed,)))
            if isinstance(findings, str):
                yield Lost(seed, findings)
            else:
                yield from findings

    def _result(self, future: Any) -> list[Finding] | str:
        """Return the findings of a task, or the reason if its workers died. Raises: EngineError."""
        try:
            return [finding_of(text) for text in future.result()]
        except KilledWorker as error:
            return f"workers of the cluster: {error}"
        except Exception as error:
            raise EngineError(_why(self._address, future.status, error)) from error

    def _submit(self, client: Any, shard: tuple[int, ...]) -> Any:
        # Do not cache results: the same seeds may be submitted again with different code.
        return client.submit(self._task, shard, self._profile, code_id(), pure=False)


def _shards(seeds: Iterable[int]) -> Iterator[tuple[int, ...]]:
    left = iter(seeds)
    while shard := tuple(islice(left, SHARD_SEEDS)):
        yield shard


def _why(address: str, status: str, error: Exception) -> str:
    if status != "error":
        return f"lost the connection to the scheduler at {address}; restart it, and continue with --resume"
    return f"a worker of the cluster at {address} cannot run seeds: {error}: install the same weavenet version there"
