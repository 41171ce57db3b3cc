"""Saves and loads a Kubernetes node's migration state, such as the pods that Weave Net has attached.

The node saves it just before it stops Weave Net. Once it is saved, the migration is never rolled back.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from adapters.agent.part import StartError
from adapters.agent.runtimes.cni.install import InstallError, replace_file
from adapters.shared.weave_net.paths import node_state_file
from core.events import SetWorkload
from core.membership.migration import OldInterface, Range

VARIABLE = "WEAVE_MIGRATION"
"""Identifies the cluster's migration while one is in progress. The manifest takes it from an optional ConfigMap."""


@dataclass(frozen=True, slots=True)
class OldPod:
    """A pod that Weave Net has attached."""

    interface: OldInterface
    workload: SetWorkload
    """Its `container` is the ID of the sandbox."""
    is_deleted: bool = False
    """The API server no longer has it, so its labels are unknown, and it stays blocked until the runtime removes it."""


@dataclass(frozen=True, slots=True)
class NodeState:
    """The contents of the file."""

    migration: str
    """The value of `VARIABLE`."""
    peer: str = ""
    """The router's peer name; empty on a node that has never run Weave Net."""
    ranges: tuple[Range, ...] = ()
    pods: tuple[OldPod, ...] = ()
    is_gateway: bool = False
    is_switched: bool = False
    """The pods have been adopted, and their traffic flows again."""
    is_reported: bool = False
    """The Node is labelled as migrated."""

    def save(self, data: Path) -> None:
        """Write the file atomically. Raises: OSError."""
        try:
            replace_file(node_state_file(data), json.dumps(asdict(self)).encode(), 0o600)
        except InstallError as error:
            raise OSError(str(error)) from error


def load(data: Path, migration: str) -> NodeState | None:
    """Return the state of this migration, or of any if `migration` is empty; None if there is none.

    Raises: StartError.
    """
    file = node_state_file(data)
    try:
        fields = json.loads(file.read_bytes())
        pods = tuple(
            OldPod(
                OldInterface(**_frozen(pod["interface"])), SetWorkload(**_frozen(pod["workload"])), pod["is_deleted"]
            )
            for pod in fields["pods"]
        )
        state = NodeState(**{**fields, "pods": pods, "ranges": tuple((lo, hi) for lo, hi in fields["ranges"])})
    except FileNotFoundError:
        return None
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise StartError(f"cannot read {file}: {error}; restore it, or drain, delete and reset this node") from error
    return state if migration in ("", state.migration) else None


def _frozen(fields: dict[str, Any]) -> dict[str, Any]:  # JSON of any kind
    return {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}
