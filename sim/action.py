"""What every action has in common: an action is something that is done to a simulated world.

Users and operators act, and so do faults. Each kind is a frozen dataclass in `sim.faults`, with all there is to it:
its data, what it does (`apply`), and how people are told of it (`caption`, `phrases`). `sim.actions` lists them all.

An action says what is done, never whether it may be done: `apply` decides that when its time comes, and an action that
makes no sense then (detaching what is not attached) changes nothing. So any part of a list of actions is again a list
of actions, which is what lets a failing run shrink. Nothing in an action is drawn: what remains to chance (latencies,
how much of an unsynced tail a power cut takes) belongs to the link or host and its own randomness.

Names of classes and fields are part of scenario files and of every trace hash: they stay as they are.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, fields
from enum import Enum
from typing import Any, ClassVar, NewType, get_args, get_type_hints

HostIndex = NewType("HostIndex", int)
"""Number of a host in its scenario, from 0."""
NAMES_SHOWN = 3
"""Of a longer list of names only so many are written out."""


class ActionCategory(Enum):
    """What sort of thing an action is."""

    USE = "use"
    """What people and scripts want."""
    FAULT = "fault"
    """What goes wrong."""
    REPAIR = "repair"
    """What puts it right."""


@dataclass(frozen=True, slots=True)
class Action:
    """Something that is done to a simulated world."""

    tone: ClassVar[ActionCategory] = ActionCategory.FAULT
    phrases: ClassVar[tuple[str, str]] = ("", "")
    """What a sentence says when it happens once, and more often, with `{}` for the number."""

    @property
    def place(self) -> HostIndex | None:
        """The host that it happens to; None when it happens to the network, or to several hosts."""
        return None

    def apply(self, simulation: Any) -> bool:
        """Do it now, if it makes sense; say whether it took place.

        Any: a `Simulation`, which knows scenarios, which are made of actions.
        """
        raise NotImplementedError

    def caption(self, names: tuple[str, ...]) -> str:
        """Say it in a few words, without the host that it happens to; `names` are those of the hosts."""
        words = [action_name(self).replace("-", " ")]
        for name, hint in field_types(type(self)).items():
            value = getattr(self, name)
            if name == "host":
                continue
            if hint is HostIndex:
                words.append(f"{name} {names[value]}")
            elif HostIndex in get_args(hint):
                words.append(f"{name} {' '.join(names[index] for index in value)}")
            elif isinstance(value, tuple):
                words.append(f"{name} {listed(tuple(map(str, value)))}")
            else:
                words.append(f"{name} {value}")
        return re.sub(r"\s+", " ", " ".join(words))


@dataclass(frozen=True, slots=True)
class HostAction(Action):
    """Something that is done to one host, or typed there."""

    host: HostIndex

    @property
    def place(self) -> HostIndex | None:
        """The host."""
        return self.host


def action_name(action: Action | type[Action]) -> str:
    """Return what scenario files call an action: `step-clock`."""
    kind = action if isinstance(action, type) else type(action)
    return re.sub(r"(?<!^)(?=[A-Z])", "-", kind.__name__).lower()


def listed(items: tuple[str, ...]) -> str:
    """Join names; of many only the first and how many there are besides."""
    if len(items) <= NAMES_SHOWN:
        return ", ".join(items)
    return f"{', '.join(items[: NAMES_SHOWN - 1])} and {len(items) - NAMES_SHOWN + 1} more"


_HINTS: dict[type, dict[str, Any]] = {}


def field_types(kind: type) -> dict[str, Any]:
    """Return the types of a dataclass' fields, by name. Any: a type may be anything."""
    if kind not in _HINTS:
        hints = get_type_hints(kind)
        _HINTS[kind] = {field.name: hints[field.name] for field in fields(kind)}
    return _HINTS[kind]
