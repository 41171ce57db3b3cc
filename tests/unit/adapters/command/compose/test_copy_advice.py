"""Runs the commands that `weave compose-up` advises, with directories in place of Docker's mounts.

`tests/docker/versions/test_compose_up_data.py` follows the same advice with Docker and PostgreSQL.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from adapters.command.compose.situation import Replica
from adapters.shared.docker.storage import HostPath, PathKind
from tests.unit.adapters.command.compose.situations import ANONYMOUS, after, bind, here, on, plan, shop

AWKWARD = '/srv/it\'s $(a) "b" `c` !'
# The scripts name only /v and /old, so a change of directory stands for the mounts.
DOCKER = f"""#!{sys.executable} -S
import os, re, subprocess, sys, tempfile
args = sys.argv[1:]
if args[0] == "run":
    with tempfile.TemporaryDirectory() as root:
        for source, target in (args[at + 1].split(":")[:2] for at, word in enumerate(args) if word == "-v"):
            os.makedirs(f"{{os.environ['DISK']}}/{{source}}", exist_ok=True)
            os.symlink(f"{{os.environ['DISK']}}/{{source}}", root + target)
        command = [re.sub(r"(?<![\\w.])/(v|old)\\b/?", r"./\\1/", word) for word in args[args.index("busybox") + 1 :]]
        sys.exit(subprocess.call(command, cwd=root))
"""


class Hosts:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        for name, text in {
            "docker": DOCKER,
            "ssh": f'#!/bin/sh\nexport DISK={directory}/$1; shift; sh -c "$*"',
        }.items():
            (directory / name).write_text(text)
            (directory / name).chmod(0o755)

    def succeeds(self, host: str, command: str) -> bool:
        env = {"PATH": f"{self._directory}:{os.environ['PATH']}", "DISK": str(self._directory / host)}
        return subprocess.run(("sh", "-c", command), env=env, capture_output=True, timeout=60).returncode == 0

    def write(self, host: str, path: str, text: str) -> None:
        file = self._directory / host / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def files(self, host: str) -> dict[str, str]:
        root = self._directory / host
        return {f"/{it.relative_to(root)}": it.read_text() for it in root.rglob("*") if it.is_file()}


def advice(words: str, *project: object, **situation: object) -> list[str]:
    (risk,) = plan(words, *project, **situation).risks
    return list(risk.advice)


def commands(lines: list[str]) -> list[str]:
    return [line for line in lines if line.startswith("  ")]


@pytest.mark.parametrize("path", ["", "/srv/db", AWKWARD])
def test_a_copy_refuses_a_target_with_files_until_they_are_set_aside(tmp_path: Path, path: str) -> None:
    situation = here(path=path) | {"paths": {path: HostPath(path)}}
    stop, copy, set_aside = commands(advice("b=db a", shop(db=bind(path)) if path else shop(), **situation))
    hosts, source = Hosts(tmp_path), path or "/shop_data"
    hosts.write("a", f"{source}/rows", "new")
    hosts.write("b", f"{source}/.hidden", "old")
    assert stop == "  docker stop shop-db-1"
    assert "--log-driver=none" in copy.partition("|")[0]
    assert not hosts.succeeds("a", copy)
    assert hosts.files("b") == {f"{source}/.hidden": "old"}

    assert hosts.succeeds("b", set_aside)
    assert hosts.succeeds("a", copy)
    files = hosts.files("b")
    assert files.pop(f"{source}/rows") == "new"
    ((kept, text),) = files.items()
    assert (kept.startswith(f"{source}.old-"), text) == (True, "old")


def test_a_file_is_copied_without_its_neighbours_and_never_over_another(tmp_path: Path) -> None:
    path = "/shop/app.sqlite"
    situation = here(path=path) | {"paths": {path: HostPath(path, PathKind.FILE)}}
    _, copy, set_aside = commands(advice("b=db a", shop(db=bind(path)), **situation))
    hosts = Hosts(tmp_path)
    hosts.write("a", path, "new")
    hosts.write("a", "/shop/.env", "secret")
    assert hosts.succeeds("a", copy)
    hosts.write("a", path, "newer")
    assert not hosts.succeeds("a", copy)
    assert hosts.files("b") == {path: "new"}
    assert set_aside.startswith(f"  mv -n {path} {path}.old-")


def test_an_anonymous_volume_is_copied_into_a_named_one() -> None:
    lines = advice("b=db a", shop(db={}), **here(volume=ANONYMOUS))
    assert f"-v {ANONYMOUS}:/v:ro" in commands(lines)[1]
    assert "-v shop_db-data:/v " in commands(lines)[1]
    assert "add the volume shop_db-data to the Compose file" in "\n".join(lines)


UNNAMED = shop(db={"volumes": [{"type": "volume", "target": "/data"}]})
TWO = {"replicas": {"db": [Replica(host, "shop-db-1", "ready") for host in "bc"]}}
WITHOUT_COPY = {
    "the data on b stays in use": ("b=db a", shop(), here() | on("b")),
    "on a stays there unused": ("b=db a", shop(), here() | on("b", state="unreachable")),
    "the data on a stays in use": ("a", shop(), here() | after("b=db a")),
    "place db only on the host that has it": ("a b", shop(), here()),
    "first place it on the one whose data you want": ("a", shop(), TWO),
    "Run this command on b first": ("a", UNNAMED, on("b")),
}


@pytest.mark.parametrize("sentence", WITHOUT_COPY)
def test_no_copy_is_advised_unless_its_direction_is_certain(sentence: str) -> None:
    words, project, situation = WITHOUT_COPY[sentence]
    lines = advice(words, project, **situation)
    assert sentence in "\n".join(lines)
    assert commands(lines) == []
