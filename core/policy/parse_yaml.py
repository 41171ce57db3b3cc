"""Parses the text of a policy file, YAML or JSON, for `weave policy apply` and for the simulator.

The agent validates the policies themselves. This module rejects only the mistakes that are hard to find without a line
number, such as duplicate keys.

YAML 1.1 guesses the type of an unquoted value: `53:53` is 3233, `053` is 43, `no` is false, `1.10` is 1.1. This module
takes the type from the field that holds the value instead. The fields in `NUMBERS` hold integers, and accept only
notations that mean the same in every version of YAML. In any other field, a value is either null or the string as it
was written.
"""

import re
from collections.abc import Iterator
from typing import Any

import yaml

from core.formats.parse_errors import not_text, parse_error_text
from core.policy.spelling import closest
from core.policy.strict_reader import PolicyError, invalid_port_name_reason

TAG = "tag:yaml.org,2002:"
TYPES = ("map", "seq", "null", "str", "int", "float", "bool", "timestamp", "value")
NUMBERS = (
    ("ports", "port"),
    ("ports", "endPort"),
    ("destinationPort", "number"),
    ("range", "start"),
    ("range", "end"),
    ("spec", "priority"),
)
"""The fields of policies that hold numbers, each after the field that contains it."""
PORT_NAMES = (("ports", "port"), ("protocols", "destinationNamedPort"))
INTEGER = re.compile(r"[-+]?(0|[1-9][0-9_]*|0x[0-9a-fA-F]+)")
NUMBER_LIKE = re.compile(r"[-+]?([0-9.][0-9._:]*([eE][-+]?[0-9]+)?|0o[0-7]+)")
"""Values that are strings to PyYAML, but numbers to other parsers or to their author."""
NO_BREAK_SPACE = "\u00a0".encode()
"""Text that is copied from a web page often has it."""
UNCHANGED_KEY = re.compile(r"0|[1-9][0-9]*|true|false")
"""Keys that are not strings in YAML, but are spelled the same in JSON."""


# Any: the agent validates the content of a document.
def documents_of(text: bytes, source: str) -> Iterator[Any]:
    """Yield the objects of a text. `source` names it in errors. Raises: PolicyError."""
    try:
        parsed = [document for document in map(_value, yaml.compose_all(text, _Loader)) if document is not None]
    except _LineError as error:
        raise PolicyError(f"{source}, {error}") from error
    except yaml.reader.ReaderError as error:
        raise PolicyError(f"{source} {not_text(error)}") from error
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        why = " ".join(parse_error_text(error).replace('"<byte string>", ', "").split())
        if NO_BREAK_SPACE in text:
            line = text.count(b"\n", 0, text.index(NO_BREAK_SPACE)) + 1
            why += f"; line {line} has a no-break space, which YAML does not read as a space"
        raise PolicyError(f"{source} is not a valid YAML policy file: {why}") from error
    for document in parsed:
        if not isinstance(document, dict) or document.get("kind") != "List":
            yield document
            continue
        if "items" not in document and (mistyped := closest("items", document)):
            raise PolicyError(f"{source} has a List with the unknown field {mistyped!r}; write 'items'")
        items = document.get("items") or []
        if not isinstance(items, list):
            raise PolicyError(f"{source} has a List whose items are not a list")
        yield from items


class _LineError(Exception):
    """An error at a line, which PyYAML counts from 0."""

    def __init__(self, line: int, why: str) -> None:
        super().__init__(f"line {line + 1}: {why}")


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no types
    """Scans as kubectl does where PyYAML differs."""

    def scan_to_next_token(self) -> None:
        """Skip tabs, too, unless they indent YAML: JSON may have them wherever it has spaces."""
        super().scan_to_next_token()
        while self.peek() == "\t" and (self.flow_level or self.indent < 0 or not self.allow_simple_key):
            self.forward()
            super().scan_to_next_token()

    def fetch_alias(self) -> None:
        """Reject aliases, with which a small file could expand without limit."""
        raise _LineError(self.line, "aliases (*name) are not supported; write out what they stand for")


def _value(node: yaml.Node, parent: str = "", field: str = "") -> Any:
    """Return the JSON value of a node that is the value of `field` in the value of `parent`. Raises: _LineError."""
    if node.tag.removeprefix(TAG) not in TYPES:
        raise _LineError(node.start_mark.line, f"the tag {node.tag} is not supported")
    if isinstance(node, yaml.SequenceNode):
        return [_value(item, parent, field) for item in node.value]
    if isinstance(node, yaml.MappingNode):
        return {key: _value(value, field, key) for key, value in _entries(node)}
    if node.tag == f"{TAG}null":
        return None
    if (parent, field) in NUMBERS and not node.style:
        if node.tag == f"{TAG}int" and INTEGER.fullmatch(node.value):
            return int(node.value.replace("_", ""), 0)
        if node.tag != f"{TAG}str" or NUMBER_LIKE.fullmatch(node.value):
            why = "write one number, without leading zeros"
            raise _LineError(node.start_mark.line, f"{field} {node.value!r} is not a plain decimal number: {why}")
    if (parent, field) in PORT_NAMES and (why := invalid_port_name_reason(node.value)):
        raise _LineError(node.start_mark.line, why)
    return node.value


def _entries(mapping: yaml.MappingNode) -> Iterator[tuple[str, yaml.Node]]:
    """Yield keys and values. Raises: _LineError for a key that would be lost, or that kubectl would rename."""
    lines: dict[str, int] = {}
    for key, value in mapping.value:
        line = key.start_mark.line
        if not isinstance(key, yaml.ScalarNode):
            raise _LineError(line, "a key must be a string")
        if key.tag == f"{TAG}merge":
            raise _LineError(line, "merge keys (<<) are not supported; write out the fields")
        if mapping.flow_style and value.tag == f"{TAG}null" and not value.value:
            # `{port:80}` is a key without a value. Read as a rule without a port, it would open all ports.
            raise _LineError(line, f"{key.value!r} has no value: write 'key: value', with a space after the colon")
        if key.tag != f"{TAG}str" and not UNCHANGED_KEY.fullmatch(key.value):
            raise _LineError(line, f"put the key {key.value!r} in quotation marks: YAML does not read it as a string")
        if key.value in lines:
            raise _LineError(line, f"{key.value!r} appears twice, first in line {lines[key.value] + 1}; merge them")
        lines[key.value] = line
        yield key.value, value
