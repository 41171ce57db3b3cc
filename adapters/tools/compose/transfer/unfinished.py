"""What an ordinary run of `weave compose-up` does about an interrupted move from this host."""

from adapters.shared.command_line import warn
from adapters.tools.compose.plan import Plan
from adapters.tools.compose.situation import RUNNING, Situation
from adapters.tools.compose.transfer.containers import Containers
from adapters.tools.compose.transfer.executor import restore_restart_policies
from adapters.tools.compose.transfer.record import Record, RecordFile
from adapters.tools.compose.workspace import Workspace


def remind(workspace: Workspace, plan: Plan, situation: Situation) -> None:
    """Print how to finish the move, if the services may run nowhere afterwards. Raises: Failure, OSError."""
    record = RecordFile(workspace.transfer_file).load()
    if record and (plan.risks or is_still_needed(record, plan, situation)):
        warn(str(record))


def settle(workspace: Workspace, plan: Plan, situation: Situation) -> None:
    """Forget a move that has finished, or that the applied plan has cancelled. Raises: Failure, OSError."""
    records = RecordFile(workspace.transfer_file)
    record = records.load()
    if record is None or is_still_needed(record, plan, situation):
        return
    if not record.is_released(plan.contents.applied):
        restore_restart_policies(Containers(workspace.daemon), record)
    records.save(None)


def is_still_needed(record: Record, plan: Plan, situation: Situation) -> bool:
    """Return whether the services stay placed on the target, which is not known to have started them."""
    before, after = situation.applied, plan.contents.applied
    if before is None or not record.is_released(before):
        return False
    if any(after.placement.get(name) != before.placement[name] for name in record.services):
        return False
    replicas = (replica for name in record.services for replica in situation.replicas.get(name, ()))
    return not any(replica.peer == record.target_peer and replica.state in RUNNING for replica in replicas)
