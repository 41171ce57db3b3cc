"""Parses the output of `docker compose config`, which is YAML or JSON, and writes override files.

The input contains the project's environment values, so no error message quotes it.
"""

import contextlib
import json
import re
from collections.abc import Mapping
from typing import Any, BinaryIO, ClassVar

import yaml

from adapters.shared.input_files import FileError, read_bytes
from core.formats.parse_errors import not_text

SIZE_MAX = 2 * 1024 * 1024
"""In bytes. The largest popular projects print less than a tenth of this."""
NODES_MAX = 500_000
"""The maximum number of values once aliases are expanded, which is also about the most that fit into `SIZE_MAX`."""
DEPTH_MAX = 100
"""Far more levels than any project has. PyYAML reads deeper documents than it can write again."""
TAG = "tag:yaml.org,2002:"
RESET = ...
"""As a value in an override, this removes the key from the project's own files."""
# Any: a part of a Compose file or of a response, whose fields are validated where they are used.
Fields = Mapping[str, Any]


class ComposeError(Exception):
    """The input is not a Compose project. The message completes a sentence that begins with its source."""


# Any: the caller validates the fields that it uses.
def read_config(source: BinaryIO, *, guesses_types: bool = False) -> Any:
    """Return the parsed input. In YAML, every scalar except null is a string by default. Raises: ComposeError."""
    try:
        data = read_bytes(source, SIZE_MAX)
        # PyYAML rejects the tabs with which JSON may be indented.
        with contextlib.suppress(ValueError):
            return _checked_depth(json.loads(data))
        return _checked_depth(_load((_TypedLoader if guesses_types else _Loader)(data)))
    except FileError as error:
        raise ComposeError(str(error)) from None
    except yaml.reader.ReaderError as error:
        raise ComposeError(not_text(error)) from None
    except RecursionError:
        raise ComposeError("is nested too deeply") from None
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        place = f" (see line {mark.line + 1}, column {mark.column + 1})" if mark else ""
        raise ComposeError(f"is not one valid YAML or JSON document{place}") from None


def to_yaml(document: Fields) -> str:
    """Return the text of an override file."""
    return str(yaml.dump(document, Dumper=_Dumper, sort_keys=False))


class _Dumper(yaml.SafeDumper):  # type: ignore[misc]  # PyYAML has no types
    """Quotes what only YAML 1.2 reads as a number, such as `08` and `1e3`."""

    def ignore_aliases(self, _data: object) -> bool:
        return True


_Dumper.add_implicit_resolver(f"{TAG}float", re.compile(r"[-+.0-9]"), list("-+.0123456789"))
_Dumper.add_representer(type(RESET), lambda dumper, _: dumper.represent_scalar("!reset", "null"))


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no types
    """Guesses no types. Compose 2 writes YAML 1.2, in which `no`, `53:53` and `=` are strings."""

    yaml_implicit_resolvers: ClassVar[dict[str, Any]] = {}
    yaml_constructors: ClassVar[dict[str | None, Any]] = {
        None: yaml.SafeLoader.construct_undefined,
        "!reset": yaml.SafeLoader.construct_yaml_null,
        **{f"{TAG}{name}": yaml.SafeLoader.yaml_constructors[f"{TAG}{name}"] for name in ("map", "seq", "null")},
        **{
            f"{TAG}{name}": yaml.SafeLoader.construct_yaml_str
            for name in ("str", "binary", "bool", "int", "float", "merge")
        },
    }


_Loader.add_implicit_resolver(f"{TAG}null", re.compile(r"(?:~|null|Null|NULL|)$"), ["~", "n", "N", ""])
_Loader.add_implicit_resolver(f"{TAG}merge", re.compile(r"<<$"), ["<"])


class _TypedLoader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no types
    """Reads what `to_yaml` has written, so that it can be written again unchanged."""


_TypedLoader.add_constructor("!reset", yaml.SafeLoader.construct_yaml_null)


def _checked_depth(document: object) -> object:
    """Return a document that has at most `DEPTH_MAX` levels. Raises: ComposeError."""
    level = [document]
    for _ in range(DEPTH_MAX):
        values = [value for parent in level if isinstance(parent, dict) for value in parent.values()]
        items = [item for parent in level if isinstance(parent, list) for item in parent]
        level = values + items
    if level:
        raise ComposeError("is nested too deeply")
    return document


def _load(loader: yaml.SafeLoader) -> Any:
    """Raises: ComposeError, YAMLError, RecursionError."""
    root = loader.get_single_node()
    if root is None:
        return None
    # Merge keys copy what their aliases stand for, so the size is checked before anything is constructed.
    pending = [root]
    for _ in range(NODES_MAX):
        if not pending:
            return loader.construct_document(root)
        node = pending.pop()
        if isinstance(node, yaml.SequenceNode):
            pending += node.value
        elif isinstance(node, yaml.MappingNode):
            pending += (part for entry in node.value for part in entry)
        if len(pending) > NODES_MAX:
            break
    raise ComposeError(f"has more than {NODES_MAX} values once its aliases are expanded, which is the limit")
