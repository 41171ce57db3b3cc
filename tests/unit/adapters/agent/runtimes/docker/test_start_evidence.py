"""Tests which mounts of a container the start rule gets to judge."""

import pytest

from adapters.agent.runtimes.docker.start_evidence import StartEvidence
from adapters.agent.runtimes.docker.storage_watch import StorageWatch
from core.containers.description import STOPPED, Description
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.tools.compose.situations import container

POOL = "/weavenet-test/pool"


class PlacedProject:
    def paths_of(self, _project: str, _service: str) -> list[str]:
        return [POOL]


@pytest.mark.parametrize(
    ("propagation", "storage"), [("rprivate", (POOL,)), ("rslave", (POOL,)), ("rshared", ()), ("shared", ())]
)
def test_a_container_that_mounts_a_file_system_for_the_host_needs_no_files_there(
    propagation: str, storage: tuple[str, ...]
) -> None:
    mount = {"Type": "bind", "Source": POOL, "Destination": "/pool", "RW": True, "Propagation": propagation}
    pool = container("pool", is_running=False, Mounts=[mount])

    async def test() -> None:
        evidence = StartEvidence(None, PlacedProject(), StorageWatch())
        description = Description(pool.id, pool.name, STOPPED, project="shop", service="pool")
        assert (await evidence.completed(description, pool, "/var/lib/docker")).storage == storage

    run(test)
