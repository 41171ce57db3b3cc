"""Checks that the Kubernetes manifest uses this release's image and default IP range."""

from __future__ import annotations

import re
from pathlib import Path

from adapters.command.launch.container import image
from core.defaults import DEFAULT_RANGE

MANIFEST = (Path(__file__).parents[2] / "packaging" / "kubernetes" / "weavenet.yaml").read_text()


def test_the_manifest_runs_the_image_of_this_version() -> None:
    assert set(re.findall(r"image: (\S+)", MANIFEST)) == {image({})}


def test_manifest_sets_the_default_ip_range() -> None:
    assert f"value: {DEFAULT_RANGE}\n" in MANIFEST
