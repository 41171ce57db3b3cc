"""Tests the facts of a migration's gateway. `tests/sim/test_migration.py` tests whole networks."""

from core.effects import Answer, Persist
from core.events import CommandReceived, FinishMigration, SetRemainingHosts
from core.membership.migration import progress
from core.types import RequestId
from tests.unit.core.playbook import Playbook, of


def test_finishing_withdraws_the_progress_and_repeating_it_writes_nothing() -> None:
    host = Playbook()
    host.start()
    host.happens(CommandReceived(RequestId(1), SetRemainingHosts(("old",))))
    assert progress(host.replica.facts) is not None
    host.happens(CommandReceived(RequestId(2), FinishMigration()))
    assert progress(host.replica.facts) is None
    repeated = host.happens(CommandReceived(RequestId(3), FinishMigration()))
    assert (len(of(repeated, Answer)), of(repeated, Persist)) == (1, [])
