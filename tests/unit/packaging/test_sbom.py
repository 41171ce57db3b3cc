"""Tests that the SBOM is reproducible and names Debian's source packages, which vulnerability scanners match on."""

import json
import uuid

import interpreter
import pytest
import sbom

LIBSSL = "Package: libssl3\nSource: openssl\nVersion: 3.0.17-1~deb12u2\nArchitecture: amd64\n"
NFTABLES = "Package: nftables\nVersion: 1.0.6-2\nArchitecture: amd64\n"
REBUILT = "Package: libmnl0\nSource: libmnl (1:1.0-4-3)\nVersion: 1:1.0-4-3+b1\nArchitecture: amd64\n"
NATIVE = "Package: netbase\nVersion: 6.4\nArchitecture: all\n"


def document(*records: str) -> str:
    return sbom.document("1.2.3", "x86_64", [sbom.parse_record(record) for record in records], {"PyYAML": "6.0"})


@pytest.mark.parametrize(
    ("record", "upstream", "source"),
    [
        (LIBSSL, "openssl%403.0.17-1~deb12u2", {"Name": "openssl", "Version": "3.0.17", "Release": "1~deb12u2"}),
        (NFTABLES, "nftables%401.0.6-2", {"Name": "nftables", "Version": "1.0.6", "Release": "2"}),
        (REBUILT, "libmnl%401:1.0-4-3", {"Name": "libmnl", "Epoch": "1", "Version": "1.0-4", "Release": "3"}),
        (NATIVE, "netbase%406.4", {"Name": "netbase", "Version": "6.4"}),
    ],
)
def test_debian_component_names_its_source_package(record: str, upstream: str, source: dict[str, str]) -> None:
    _, component, *_ = json.loads(document(record))["components"]
    assert component["purl"].endswith(f"&distro=debian-12&upstream={upstream}")
    properties = {item["name"]: item["value"] for item in component["properties"]}
    assert properties == {f"aquasecurity:trivy:Src{key}": value for key, value in source.items()}


def test_the_interpreter_and_its_libraries_are_listed_with_their_checksums() -> None:
    components = {item["name"]: item for item in json.loads(document())["components"]}
    for pin in interpreter.shipped_pins("x86_64"):
        assert components[pin.name]["purl"].startswith(f"pkg:conda/{pin.name}@{pin.version}?")
        assert components[pin.name]["hashes"] == [{"alg": "SHA-256", "content": pin.sha256}]
    assert components["openssl"]["cpe"].startswith("cpe:2.3:a:openssl:openssl:3.")


def test_serial_number_depends_only_on_the_content() -> None:
    assert document(LIBSSL) == document(LIBSSL)
    first, second = (json.loads(document(record))["serialNumber"] for record in (LIBSSL, NFTABLES))
    assert first != second
    assert uuid.UUID(first).urn == first
