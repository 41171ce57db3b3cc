"""Tests that a lab with Docker does not change how this machine filters its own bridges."""

from pathlib import Path

import pytest

from adapters.tools.lab import docker, kernel


def test_bridge_filtering_is_switched_off_only_if_the_lab_has_loaded_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sysctl = tmp_path / "bridge/bridge-nf-call-iptables"
    for name, script in {"docker": "", "dockerd": "", "modprobe": f"mkdir {sysctl.parent}; echo 1 >{sysctl}"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(docker, "BRIDGE_SYSCTLS", sysctl.parent)
    monkeypatch.setattr(kernel, "DISKS_DIRECTORY", tmp_path)
    docker.prepare("first", None, is_forced=False)
    assert sysctl.read_text() == "0"
    sysctl.write_text("1")
    docker.prepare("second", None, is_forced=False)
    assert sysctl.read_text() == "1"
