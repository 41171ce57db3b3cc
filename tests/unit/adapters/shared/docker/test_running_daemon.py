"""Tests which process counts as this host's Docker daemon."""

from pathlib import Path

import pytest

from adapters.shared.docker import tls


@pytest.mark.parametrize("is_in_container", [False, True])
def test_daemon_in_another_network_namespace_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_in_container: bool
) -> None:
    (tmp_path / "7/ns").mkdir(parents=True)
    (tmp_path / "7/comm").write_text("dockerd\n")
    (tmp_path / "7/ns/net").symlink_to("net:[1]" if is_in_container else Path("/proc/self/ns/net").readlink())
    monkeypatch.setattr(tls, "Path", {"/proc": tmp_path}.get)
    monkeypatch.setattr(tls, "of_process", lambda _process: None)
    assert tls.running_daemon() == (None if is_in_container else tls.Daemon(7, None))
