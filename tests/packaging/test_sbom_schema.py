"""Validates the SBOM of the real dependencies against the official CycloneDX schema."""

import json
import shutil

import pytest
import rootfs
import sbom
from architectures import native

pytestmark = pytest.mark.skipif(shutil.which("apt-get") is None, reason="apt is not installed")


def test_the_sbom_of_a_release_is_valid_and_lists_each_package_once() -> None:
    text = sbom.of_release("1.2.3", native())
    sbom.validate(text)
    names = [component["name"] for component in json.loads(text)["components"]]
    assert {"libc6", "nftables", "python", "openssl", "pynacl", "cryptography"} <= set(names)
    assert len(names) == len(set(names))


def test_a_package_that_is_listed_twice_is_rejected() -> None:
    versions = {**rootfs.python_versions(), "Twice_Listed": "1", "twice-listed": "1"}
    with pytest.raises(ValueError, match="not valid CycloneDX"):
        sbom.validate(sbom.document("1.2.3", "x86_64", [], versions))
