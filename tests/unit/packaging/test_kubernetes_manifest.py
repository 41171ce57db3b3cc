"""Checks the Kubernetes manifest of the repository, and the one that a release publishes."""

import hashlib
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from core.defaults import DEFAULT_RANGE, METRICS_ADDRESS
from core.version import VERSION

DIRECTORY = Path(__file__).parents[3] / "packaging" / "kubernetes"
MANIFEST = (DIRECTORY / "weavenet.yaml").read_text()
PINNED = f"registry.example.com/owner/weavenet:{VERSION}@sha256:{'0' * 64}"


def pin(directory: Path, image: str) -> int:
    (directory / "weavenet.yaml").write_text(MANIFEST)
    (directory / "SHA256SUMS").write_text("1  migrate.py\n2  weavenet.yaml\n")
    return subprocess.run((sys.executable, DIRECTORY / "pin_image.py", directory, image), check=False).returncode


def test_the_manifest_runs_this_version_under_a_name_that_nobody_can_own() -> None:
    assert re.findall(r"image: (\S+)", MANIFEST) == [f"weavenet.invalid/weave:{VERSION}"]


def test_manifest_sets_the_default_ip_range() -> None:
    assert f"value: {DEFAULT_RANGE}\n" in MANIFEST


def test_manifest_declares_the_metrics_port() -> None:
    (container,) = yaml.safe_load(MANIFEST)["items"][-1]["spec"]["template"]["spec"]["containers"]
    assert container["ports"] == [{"name": "metrics", "containerPort": int(METRICS_ADDRESS.rpartition(":")[2])}]


def test_released_manifest_names_the_published_image_and_has_a_valid_checksum(tmp_path: Path) -> None:
    assert pin(tmp_path, PINNED) == 0
    text = (tmp_path / "weavenet.yaml").read_text()
    assert ".invalid" not in text
    assert yaml.safe_load(text) == yaml.safe_load(MANIFEST.replace(f"weavenet.invalid/weave:{VERSION}", PINNED))
    checksum = hashlib.sha256(text.encode()).hexdigest()
    assert (tmp_path / "SHA256SUMS").read_text() == f"1  migrate.py\n{checksum}  weavenet.yaml\n"


@pytest.mark.parametrize("image", [PINNED.partition("@")[0], PINNED.partition("sha256")[0]])
def test_release_is_not_pinned_to_an_image_without_a_digest(tmp_path: Path, image: str) -> None:
    assert pin(tmp_path, image) == 1
    assert (tmp_path / "weavenet.yaml").read_text() == MANIFEST
