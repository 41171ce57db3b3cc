"""Helpers for hosts with the newest Docker. Tests that need it import `pytestmark` from here."""

import subprocess

import pytest

from tests.support import debian_root

WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"NOTHING IS TESTED WITH THE NEWEST DOCKER: {WHY_NOT}")
ADDRESSES = ("198.18.9.1", "198.18.9.2")


def create_linked_namespaces(first: str, other: str) -> None:
    """Create two network namespaces that are connected by a veth pair."""
    script = [
        f"netns add {first}",
        f"netns add {other}",
        f"link add eth0 netns {first} type veth peer name eth0 netns {other}",
    ]
    for name in script:
        subprocess.run(("ip", *name.split()), check=True)
    for name, address in ((first, ADDRESSES[0]), (other, ADDRESSES[1])):
        for args in (f"addr add {address}/30 dev eth0", "link set eth0 up", "link set lo up"):
            subprocess.run(("ip", "-n", name, *args.split()), check=True)
