"""How the source notices that a stopped service, or anything else, may have written to the data during a move."""

from types import SimpleNamespace
from typing import Any

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer, State
from adapters.shared.docker.storage import Directories
from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.transfer.executor import Executor
from adapters.tools.compose.transfer.record import Record, SavedContainer
from adapters.tools.compose.transfer.steps import CheckStopped
from tests.unit.adapters.tools.compose.situations import container, shop

STOPPED = container("db", volume="shop_data", is_running=False)._replace(started_at="2026-01-01T10:00:00Z")
BACKUP = container("backup", "other", volume="shop_data")
READER = BACKUP._replace(mounts=(BACKUP.mounts[0]._replace(is_writable=False),))
RECORD = Record(
    "the command",
    "the target",
    ("db",),
    (("db", Storage(Kind.VOLUME, "shop_data", "/data")),),
    (SavedContainer(STOPPED.id, "always", was_running=True),),
)


def check_again(containers: list[DockerContainer], *, may_be_removed: bool) -> None:
    """Check the database right after its stop, and again once the host has these containers."""
    listings = iter(([STOPPED], containers))
    runner: Any = SimpleNamespace(project=shop(), files=SimpleNamespace(snapshot=lambda _: {}))
    docker: Any = SimpleNamespace(all=lambda: next(listings))
    executor = Executor(runner, None, None, docker, None, Directories("/shop"), lambda: None)
    executor.execute(CheckStopped(RECORD))
    executor.execute(CheckStopped(RECORD, may_be_removed))


@pytest.mark.parametrize(
    ("containers", "may_be_removed", "message"),
    [
        ([STOPPED._replace(state=State(is_running=True))], False, "was started during the move"),
        ([STOPPED._replace(started_at="2026-01-01T10:05:00Z")], False, "was started during the move"),
        ([STOPPED._replace(started_at="2026-01-01T10:05:00Z")], True, "was started during the move"),
        ([], False, "created or removed"),
        ([STOPPED._replace(id="recreated")], True, "created or removed"),
        ([STOPPED, BACKUP], False, "other-backup-1 began to use the volume shop_data"),
    ],
)
def test_a_possible_write_fails_the_move(containers: list[DockerContainer], may_be_removed: bool, message: str) -> None:
    with pytest.raises(Failure, match=message):
        check_again(containers, may_be_removed=may_be_removed)


@pytest.mark.parametrize(
    ("containers", "may_be_removed"),
    [([STOPPED], False), ([], True), ([STOPPED, READER], False), ([STOPPED, BACKUP._replace(state=State())], False)],
)
def test_what_cannot_write_does_not_fail_the_move(containers: list[DockerContainer], may_be_removed: bool) -> None:
    check_again(containers, may_be_removed=may_be_removed)
