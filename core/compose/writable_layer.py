"""Decides whether a container has data in its writable layer, which Docker deletes together with the container.

A service keeps its data there if it has no volume, or one at the wrong path. Almost every container writes something,
so only files outside the usual places for disposable ones count, and only beyond `GROWTH_MAX_BYTES`.
"""

import itertools
from collections.abc import Collection, Mapping

GROWTH_MAX_BYTES = 100_000
"""Above the configuration files and keys that an entrypoint generates, and below all but the smallest databases."""
DISPOSABLE_NAMES = ("tmp", "temp", "cache", "caches", ".cache", ".npm", "__pycache__", "log", "logs")
"""The names of directories for temporary files, caches and logs, at any depth and in any case."""
DISPOSABLE_TREES = (
    *("/dev", "/run", "/var/lock", "/var/run"),
    # What an entrypoint installs or generates again at each start.
    *("/bin", "/lib", "/lib64", "/sbin", "/usr/bin", "/usr/include", "/usr/lib", "/usr/lib64", "/usr/libexec"),
    *("/usr/local/bin", "/usr/local/lib", "/usr/sbin", "/usr/share/doc", "/usr/share/man", "/usr/share/zoneinfo"),
    *("/etc/pki/ca-trust", "/etc/ssl/certs", "/var/lib/apt", "/var/lib/dpkg"),
)
PLACES_MAX = 5
"""How many directories a message names."""


def lasting_files(changed: Collection[str]) -> list[str]:
    """Return those of a layer's changed paths that may hold data. The parents of changed paths are left out."""
    parents = {_parent_of(path) for path in changed}
    return [path for path in changed if path not in parents and not _is_disposable(path)]


def places_with_data(sizes: Mapping[str, int]) -> list[str]:
    """Return where a layer has data, the largest first, given the sizes of its lasting files. Empty if it has none."""
    if sum(sizes.values()) <= GROWTH_MAX_BYTES:
        return []
    # Nothing can be mounted at the root, so a file there stands for itself.
    places = {path: _parent_of(path) or path for path, size in sizes.items() if size}
    known = set(places.values())
    totals: dict[str, int] = {}
    for path, place in places.items():
        ancestors = itertools.accumulate(f"/{name}" for name in place.split("/")[1:])
        outermost = next(ancestor for ancestor in ancestors if ancestor in known)
        totals[outermost] = totals.get(outermost, 0) + sizes[path]
    return sorted(totals, key=lambda place: (-totals[place], place))[:PLACES_MAX]


def _is_disposable(path: str) -> bool:
    if any(name in DISPOSABLE_NAMES for name in _parent_of(path).lower().split("/")):
        return True
    return any(path.startswith(f"{tree}/") for tree in DISPOSABLE_TREES)


def _parent_of(path: str) -> str:
    return path.rpartition("/")[0]
