"""Tests that Docker's hash of `resolv.conf` follows our edits, but not those of the container."""

import hashlib
import os
from pathlib import Path

import pytest

from adapters.shared.dns.container_resolv_conf import pointed
from adapters.shared.dns.container_resolv_conf_file import change_resolv_conf, uses_our_server
from adapters.shared.docker.container import parse_container

DOCKERS = "nameserver 192.0.2.53\n"


def digest(text: str) -> str:
    return f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"


def change(directory: Path, text: str, recorded: str | None) -> tuple[str, str | None]:
    """Replace the text with whether the container has left it untouched; return the new text and hash."""
    file, hash_file = directory / "resolv.conf", directory / "resolv.conf.hash"
    file.write_text(text)
    if recorded is not None:
        hash_file.write_text(recorded)
    change_resolv_conf(
        parse_container({"Id": directory.name, "ResolvConfPath": str(file)}), lambda _, is_untouched: str(is_untouched)
    )
    return file.read_text(), hash_file.read_text() if hash_file.exists() else None


@pytest.mark.parametrize(
    "text", [DOCKERS, pointed(DOCKERS, ["169.254.53.53"], [])], ids=["Docker's", "edited by 0.6.0"]
)
def test_hash_is_updated_with_an_untouched_file(tmp_path: Path, text: str) -> None:
    assert change(tmp_path, text, digest(DOCKERS)) == ("True", digest("True"))


def test_hash_keeps_showing_that_the_container_has_edited_the_file(tmp_path: Path) -> None:
    assert change(tmp_path, "nameserver 127.0.0.1\n", digest(DOCKERS)) == ("False", digest(DOCKERS))


def test_file_without_a_hash_counts_as_untouched_and_gets_none(tmp_path: Path) -> None:
    assert change(tmp_path, DOCKERS, None) == ("True", None)


def test_fifo_that_the_user_has_mounted_is_not_opened(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "resolv.conf")
    assert not uses_our_server(parse_container({"ResolvConfPath": str(tmp_path / "resolv.conf")}))
