"""Derives what this host tells the others about a project, through its agent. It performs no I/O, and has no secret."""

import hashlib
import json
from collections.abc import Collection, Sequence

import yaml

from adapters.tools.compose.project import Project
from adapters.tools.compose.stored import Applied
from core.containers.description import Declaration

DIGEST_SIZE = 4
"""In hexadecimal digits. 16 bits notice a missed edit, and are too few to confirm a guessed inline password."""


def declaration_of(project: Project, words: Sequence[str], applied: Applied, converted: Sequence[str]) -> Declaration:
    """Return the declaration without the version of the Compose file, given the keys of the converted networks."""
    services = project.services
    return Declaration(
        project=project.name,
        host=applied.host,
        words=tuple(words),
        placement=tuple(sorted(f"{name} {host}" for name, hosts in applied.placement.items() for host in hosts)),
        optional=tuple(sorted(name for name in services if name not in project.active or not services[name].scale)),
        jobs=tuple(sorted(filter(project.is_job, services))),
        with_data=tuple(sorted(name for name in applied.data if name in services)),
        networks=tuple(sorted(project.networks[key].name for key in converted if key in project.networks)),
        external_networks=external_networks(project, applied.here),
    )


def external_networks(project: Project, services: Collection[str]) -> tuple[str, ...]:
    """Return the names of the external networks that some services use."""
    used = (it for key, it in project.networks.items() if any(name in services for name in project.members(key)))
    return tuple(sorted(network.name for network in used if network.is_external))


def digest_of(text: bytes) -> str:
    """Return a digest of a Compose file that ignores comments, layout and the values of variables.

    Of a file that only Compose can parse, the comments count too.
    """
    # Unlike Compose, PyYAML rejects a tab before a comment, after a colon, and in the indentation of JSON.
    contents = _parsed(text) or _parsed(text.replace(b"\t", b" ")) or b" ".join(text.split())
    return hashlib.sha256(contents).hexdigest()[:DIGEST_SIZE]


def _parsed(text: bytes) -> bytes:
    """Return a canonical form of a YAML file; empty if it cannot be parsed."""
    try:
        # Unlike the document, the events do not grow with its aliases.
        events = list(yaml.parse(text, yaml.SafeLoader))
    except yaml.YAMLError:
        return b""
    parts = [
        (type(event).__name__, *(getattr(event, key, None) for key in ("tag", "anchor", "value"))) for event in events
    ]
    return json.dumps(parts).encode()
