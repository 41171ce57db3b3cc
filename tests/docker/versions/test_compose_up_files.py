"""Tests how `weave compose-up` finds and writes a project's files, with the oldest Compose that it supports."""

import os
import struct
import subprocess
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose import files, host_directory
from adapters.tools.compose.engine import Compose
from adapters.tools.compose.project import Project
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.unit.adapters.tools.compose.situations import plan


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        monkeypatch.setenv("PATH", str(debian_root.compose().parent), prepend=":")
    except UnavailableError as error:
        pytest.skip(f"THE FILES OF COMPOSE-UP ARE NOT TESTED: {error}")
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("PWD", str(tmp_path / "shop"))
    for module in (files, host_directory):
        monkeypatch.setattr(module, "HOST_DIRECTORY", tmp_path)
    Path("compose.yaml").write_text("services: {db: {image: db}, web: {image: web, environment: ['WORD=${WORD-}']}}")


def sh(script: str) -> str:
    return subprocess.check_output(("sh", "-ec", script), text=True, timeout=60)


def convert() -> files.ProjectFiles:
    compose = Compose()
    found = files.ProjectFiles(compose)
    project = Project(compose.config(found.own))
    found.save(found.overrides(project.name, plan("b=db a", project).contents))
    return found


@pytest.mark.parametrize(
    "setup",
    [
        "mv compose.yaml docker-compose.yml; printf WORD=secret >.env",
        "echo 'services: {web: {environment: [WORD=mine]}}' >compose.override.yaml",
        "echo 'services: {web: {environment: [WORD=mine]}}' >compose.override.yml",
        r"""printf '\357\273\277WORD=compose\r\nexport COMPOSE_FILE="$WORD.yaml" # why\r\n' >.env""",
        r"mkdir app; mv compose.yaml app; printf 'COMPOSE_PATH_SEPARATOR=;\nCOMPOSE_FILE=app/compose.yaml' >.env",
    ],
)
def test_a_conversion_changes_nothing_else_and_is_undone(setup: str) -> None:
    before, listing = sh(f"{setup}; docker-compose config"), sh("find")
    environment = Compose().config(())["services"]["web"]["environment"]
    convert()
    found, config = convert(), Compose().config(())
    assert (config["services"]["web"]["environment"], config["services"]["db"]["scale"]) == (environment, 0)
    found.remove(config["name"])
    assert (sh("docker-compose config"), sorted(sh("find").split())) == (before, sorted(listing.split()))


def test_env_keeps_its_link_mode_and_owner_and_other_links_are_not_followed() -> None:
    sh("echo WORD=1 >secrets; chmod 640 secrets; chown 7:8 secrets; ln -s secrets .env; chown 5:6 .")
    sh("ln -s shop/secrets ../shop.yaml")
    convert()
    assert sh("readlink .env; stat -c %u:%g:%a secrets weave.yaml; head -1 .env").split() == [
        "secrets",
        "7:8:640",
        "5:6:644",
        "WORD=1",
    ]


@pytest.mark.parametrize(("path", "attribute"), [(".env", "access"), (".", "default")])
def test_env_keeps_its_readers_under_an_acl(path: str, attribute: str) -> None:
    # As `setfacl -m u:33:r` on a private file. Source: linux, include/uapi/linux/posix_acl_xattr.h.
    entries = ((0x01, 6, -1), (0x02, 4, 33), (0x04, 0, -1), (0x10, 4, -1), (0x20, 0, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    sh("echo WORD=1 >.env; chmod 640 .env")
    try:
        os.setxattr(path, f"system.posix_acl_{attribute}", acl)
    except OSError as error:
        pytest.skip(f"this file system has no ACLs: {error}")
    before = {name: os.getxattr(".env", name) for name in os.listxattr(".env")}
    convert()
    assert "weave.yaml" in sh("cat .env")
    assert {name: os.getxattr(".env", name) for name in os.listxattr(".env")} == before


def test_compose_fails_once_another_hosts_service_is_renamed() -> None:
    convert()
    sh("sed -i s/db:/postgres:/ compose.yaml")
    with pytest.raises(Failure, match="neither an image nor a build context"):
        Compose().config(())


def test_a_later_override_is_found_also_from_a_subdirectory() -> None:
    convert()
    sh("echo 'services: {}' >compose.override.yaml; mkdir sub")
    os.chdir("sub")
    assert convert().own == ["compose.yaml", "compose.override.yaml"]


@pytest.mark.parametrize("name", ["weave.yaml", "compose.override.yml"])
def test_what_the_user_has_added_to_our_files_is_not_lost(name: str) -> None:
    convert()
    sh(f"echo 'services: {{}}' >>{name}")
    with pytest.raises(Failure, match="move"):
        convert()


def test_a_list_of_files_in_the_shell_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COMPOSE_FILE", "compose.yaml")
    with pytest.raises(Failure, match="unset COMPOSE_FILE"):
        convert()
