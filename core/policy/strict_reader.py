"""Reads untrusted documents strictly: every field must be known, and have the right type and size.

`core/policy/parse_network_policy.py` reads policies with it. A misspelt field would otherwise be a rule that silently
allows more, or less, than its author wrote.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from core.containers.workload_labels import published_value
from core.policy.model import Operator, Requirement, Selector

ITEMS_MAX = 4096
"""Entries of one list. Kubernetes' own limits for ClusterNetworkPolicy are 25 rules with 25 peers each."""
TEXT_MAX = 317
"""Characters of a key of a label: a domain name of 253, a slash, and 63 of the name."""
PORT_NAME = re.compile(r"(?=.{1,15}$)(?=.*[a-z])[a-z0-9]+(-[a-z0-9]+)*")
"""Source: `IsValidPortName` of Kubernetes."""


class PolicyError(ValueError):
    """A document is not a valid, enforceable policy. The message names the field and the problem."""


# Any: documents are untyped JSON until they are parsed.
def fields(value: Any, where: str, known: tuple[str, ...]) -> Mapping[str, Any]:
    """Return a map without the fields that are null. Raises: PolicyError if there are fields other than `known`."""
    if not isinstance(value, dict):
        raise PolicyError(f"{where}: expected an object, not {shown(value)}")
    for name, content in value.items():
        if content is not None and name not in known:
            raise PolicyError(f"{where}: unknown field {shown(name)}; valid fields are {', '.join(known)}")
    return {name: content for name, content in value.items() if content is not None}


def items(value: Any, where: str) -> list[Any]:
    """Return a list; an empty one for None."""
    if value is None:
        return []
    if not isinstance(value, list):
        raise PolicyError(f"{where}: expected a list, not {shown(value)}")
    if len(value) > ITEMS_MAX:
        raise PolicyError(f"{where}: too many entries: {len(value)} (limit {ITEMS_MAX}); split the policy into several")
    return value


def text(value: Any, where: str, *, may_be_empty: bool = False) -> str:
    """Return a printable string of limited length."""
    if not isinstance(value, str) or not value.isprintable() or len(value) > TEXT_MAX or not (value or may_be_empty):
        raise PolicyError(f"{where}: expected a string of at most {TEXT_MAX} characters, not {shown(value)}")
    return value


def number(value: Any, where: str, first: int, last: int) -> int:
    """Return an integer within inclusive limits."""
    if not isinstance(value, int) or isinstance(value, bool) or not first <= value <= last:
        raise PolicyError(f"{where}: expected a number from {first} to {last}, not {shown(value)}")
    return value


def invalid_port_name_reason(name: str) -> str:
    """Return why a string is not a valid port name, or an empty string."""
    if PORT_NAME.fullmatch(name):
        return ""
    return (
        f"port {shown(name)} is a string, but not a valid port name: use a number without quotation marks, or a name "
        "of at most 15 lower-case letters, digits and '-'"
    )


def selector(value: Any, where: str) -> Selector:
    """Parse a label selector."""
    spec = fields(value, where, ("matchLabels", "matchExpressions"))
    labels = spec.get("matchLabels", {})
    if not isinstance(labels, dict) or len(labels) > ITEMS_MAX:
        raise PolicyError(f"{where}.matchLabels: expected labels, not {shown(labels)}")
    requirements = [
        Requirement(text(key, where), Operator.IN.value, _values([content], f"{where}.{key}"))
        for key, content in labels.items()
    ]
    for index, expression in enumerate(items(spec.get("matchExpressions"), where)):
        requirements.append(_requirement(expression, f"{where}.matchExpressions[{index}]"))
    return Selector(tuple(sorted(dict.fromkeys(requirements))))


def _requirement(value: Any, where: str) -> Requirement:
    spec = fields(value, where, ("key", "operator", "values"))
    key, operator = text(spec.get("key"), f"{where}.key"), spec.get("operator")
    names = [item.value for item in Operator]
    if operator not in names:
        raise PolicyError(f"{where}.operator: expected {', '.join(names)}, not {shown(operator)}")
    values = _values(items(spec.get("values"), where), f"{where}.values")
    if bool(values) != (operator in (Operator.IN.value, Operator.NOT_IN.value)):
        raise PolicyError(f"{where}: In and NotIn require values, and other operators must have none")
    return Requirement(key, operator, values)


def _values(values: Iterable[Any], where: str) -> tuple[str, ...]:
    """Parse the values of a requirement, and add the forms in which Docker containers publish them."""
    texts = [text(value, where, may_be_empty=True) for value in values]
    return tuple(sorted(dict.fromkeys((*texts, *map(published_value, texts)))))


def shown(value: Any) -> str:
    """Return a short form of a value for messages."""
    if value is None:
        return "nothing"
    try:
        printed = repr(value)
    except RecursionError:
        printed = "a value that is nested too deeply"
    return printed if len(printed) <= 60 else f"{printed[:60]}…"
