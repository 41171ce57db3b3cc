"""Formats the output of `weave ps`, which lists the interfaces and addresses of containers."""

from collections.abc import Callable, Iterator, Mapping, Sequence

from adapters.shared.container_ids import DOCKER_ID
from core.defaults import ENDPOINT, SHORT_ID_SIZE
lazy from adapters.command.docker_queries import network_owner


def with_containers(text: str, fetch_containers: Callable[[], Mapping[str, str]]) -> str:
    """Replace Docker endpoint IDs in the agent's response with the IDs of their containers.

    `fetch_containers` maps endpoint IDs to container IDs. Unknown endpoints are left unchanged.
    """
    if f"\n{ENDPOINT}" not in f"\n{text}":
        return text
    containers = fetch_containers()
    lines = [line.partition(" ") for line in text.splitlines()]
    return "".join(f"{containers.get(name.removeprefix(ENDPOINT), name)}{space}{rest}\n" for name, space, rest in lines)


def ps_lines(text: str, args: Sequence[str], id_of: Callable[[str], str] = lambda _: "") -> Iterator[str]:
    """Yield the lines of the agent's response for these containers, or all lines if none are given. Comments are kept.

    Each container is shown under the name that was passed. `id_of` resolves a name to an ID, and unknown containers are
    omitted. A container that shares another's network namespace gets that container's line.
    """
    lines = [line.partition(" ") for line in text.splitlines()]
    yield from (f"{name} {rest}" for name, _, rest in lines if name == "#")
    entries = [(name, rest) for name, _, rest in lines if name != "#"]
    if not args:
        yield from (f"{_display_name(name)} {rest}".rstrip() for name, rest in entries)
    for arg in args:
        matches = [(name, rest) for name, rest in entries if _matches(arg, name)]
        if not matches:
            identity = id_of(arg)
            matches = [(name, rest) for name, rest in entries if name == identity] or _of_owner(entries, identity)
        # Pods are specified by namespace and name.
        display_names = [
            arg[:SHORT_ID_SIZE] if DOCKER_ID.fullmatch(name) and "/" not in arg else arg for name, _ in matches
        ]
        yield from (f"{shown} {rest}".rstrip() for shown, (_, rest) in zip(display_names, matches, strict=True))


def listed_id(text: str, arg: str) -> str:
    """Return the ID in the agent's response that `weave ps` prints as `arg`, or that is `arg`; empty if none is."""
    names = (line.partition(" ")[0] for line in text.splitlines())
    return next((name for name in names if arg in (name, _display_name(name))), "")


def _of_owner(lines: Sequence[tuple[str, str]], identity: str) -> list[tuple[str, str]]:
    """Return the lines of the container whose network a Docker container uses."""
    if not DOCKER_ID.fullmatch(identity):
        return []
    owner = network_owner(identity)
    return [(name, rest) for name, rest in lines if name == owner]


def _display_name(name: str) -> str:
    return name[:SHORT_ID_SIZE] if DOCKER_ID.fullmatch(name) else name


def _matches(arg: str, name: str) -> bool:
    """Return whether an argument identifies a container directly: by ID, ID prefix or namespace path."""
    return name == arg or (len(arg) >= SHORT_ID_SIZE and name.startswith(arg)) or arg.rpartition("/")[2] == name
