"""Tests how containers are read from the files of a Docker daemon that does not respond yet."""

import json
from pathlib import Path

from adapters.shared.docker.stored_containers import container_in, stored_containers


def store(directory: Path, identity: str, config: str, host_config: str | None) -> None:
    files = directory / "containers" / identity
    files.mkdir(parents=True)
    (files / "config.v2.json").write_text(config)
    if host_config is not None:
        (files / "hostconfig.json").write_text(host_config)


def test_container_is_read_from_both_files_and_damaged_ones_are_skipped(tmp_path: Path) -> None:
    store(tmp_path, "good", json.dumps({"ID": "good", "Name": "/web"}), json.dumps({"Dns": ["192.0.2.53"]}))
    for number, files in enumerate((("{}", None), ("{", "{}"), ("[]", "{}"), ("{}", "null"))):
        store(tmp_path, f"bad{number}", *files)
    (container,) = stored_containers(str(tmp_path))
    assert (container.id, container.name, container.dns_servers) == ("good", "web", ("192.0.2.53",))


def test_missing_directory_or_namespace_has_no_containers(tmp_path: Path) -> None:
    assert stored_containers(str(tmp_path / "missing")) == []
    assert container_in(str(tmp_path / "missing"), str(tmp_path)) is None
