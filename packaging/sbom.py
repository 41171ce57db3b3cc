"""The software bill of materials of a release, in CycloneDX 1.5.

Debian publishes vulnerabilities by source package, so each Debian component also names its source: Grype reads the
`upstream` qualifier of the package URL, and Trivy reads its own properties.
"""

import json
import re
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from email.parser import HeaderParser
from urllib.parse import quote

import interpreter
import interpreter_lock
import rootfs
from architectures import Architecture

# Only the `release` extra has this library.
lazy from cyclonedx.schema import SchemaVersion
lazy from cyclonedx.validation.json import JsonStrictValidator

DEBIAN_RELEASE = "12"
DEBIAN_VERSION = re.compile(r"(?:(?P<Epoch>\d+):)?(?P<Version>.+?)(?:-(?P<Release>[^-]+))?")
CPES = {"python": "python:python", "openssl": "openssl:openssl"}
"""The vendor and product under which scanners look up vulnerabilities, which conda-forge does not publish."""
Component = dict[str, object]


@dataclass(frozen=True, slots=True)
class DebianPackage:
    """A binary package and the source package that it was built from."""

    name: str
    version: str
    architecture: str
    source_name: str
    source_version: str


def of_release(version: str, architecture: Architecture) -> str:
    """Return the validated SBOM of an architecture's files. Raises: CalledProcessError, ValueError.

    The image and the plugin contain all of its components; the Debian package contains all but Debian's.
    """
    # apt prints a record for each source that offers a package.
    packages = {package.name: package for package in map(parse_record, rootfs.debian_records(architecture))}
    debian = [packages[name] for name in sorted(packages)]
    text = document(version, architecture.machine, debian, rootfs.python_versions())
    validate(text)
    return text


def validate(text: str) -> None:
    """Check a document against the official schema. Raises: ValueError."""
    if error := JsonStrictValidator(SchemaVersion.V1_5).validate_str(text):
        raise ValueError(f"the SBOM is not valid CycloneDX 1.5: {error}")


def parse_record(text: str) -> DebianPackage:
    """Parse a package's control fields. `Source` omits the name and the version if they equal the binary package's."""
    fields = HeaderParser().parsestr(text)
    source_name, _, source_version = fields.get("Source", fields["Package"]).partition(" ")
    version = fields["Version"]
    return DebianPackage(
        fields["Package"], version, fields["Architecture"], source_name, source_version.strip("()") or version
    )


def document(version: str, machine: str, debian: Sequence[DebianPackage], python: Mapping[str, str]) -> str:
    """Return the SBOM as JSON; `python` maps Python packages to their versions. The lock adds the interpreter."""
    system = {"bom-ref": "debian", "type": "operating-system", "name": "debian", "version": DEBIAN_RELEASE}
    debs = [_debian_component(package) for package in debian]
    wheels = [_python_component(name, number) for name, number in python.items()]
    conda = [_conda_component(pin) for pin in interpreter.shipped_pins(machine)]
    content = {
        "metadata": {
            "component": {"bom-ref": "weavenet", "type": "application", "name": "weavenet", "version": version},
            "properties": [{"name": "architecture", "value": machine}],
        },
        "components": [system, *debs, *conda, *wheels],
        "dependencies": [
            {"ref": "weavenet", "dependsOn": [component["bom-ref"] for component in (system, *conda, *wheels)]},
            {"ref": "debian", "dependsOn": [component["bom-ref"] for component in debs]},
        ],
    }
    # Derived from the content, because a random number would make two builds of a release differ.
    serial = uuid.uuid5(uuid.NAMESPACE_URL, json.dumps(content))
    header = {"bomFormat": "CycloneDX", "specVersion": "1.5", "serialNumber": serial.urn, "version": 1}
    return json.dumps(header | content, indent=1) + "\n"


def _debian_component(package: DebianPackage) -> Component:
    upstream = quote(f"{package.source_name}@{package.source_version}", safe=":")
    qualifiers = f"?arch={package.architecture}&distro=debian-{DEBIAN_RELEASE}&upstream={upstream}"
    parts = DEBIAN_VERSION.fullmatch(package.source_version)
    assert parts is not None
    source = {"Name": package.source_name, **parts.groupdict()}
    properties = [{"name": f"aquasecurity:trivy:Src{key}", "value": value} for key, value in source.items() if value]
    return _component("deb/debian", package.name, package.version, qualifiers) | {"properties": properties}


def _conda_component(pin: interpreter_lock.Pin) -> Component:
    qualifiers = f"?build={pin.build}&channel={interpreter_lock.CHANNEL}&subdir={interpreter_lock.SUBDIRS[pin.machine]}"
    component = _component("conda", pin.name, pin.version, qualifiers)
    component["hashes"] = [{"alg": "SHA-256", "content": pin.sha256}]
    if pin.name in CPES:
        component["cpe"] = f"cpe:2.3:a:{CPES[pin.name]}:{pin.version}:*:*:*:*:*:*:*"
    return component


def _python_component(name: str, version: str) -> Component:
    return _component("pypi", re.sub("[-_.]+", "-", name).lower(), version)


def _component(kind: str, name: str, version: str, qualifiers: str = "") -> Component:
    purl = f"pkg:{kind}/{quote(name)}@{quote(version, safe=':')}{qualifiers}"
    return {"bom-ref": purl, "type": "library", "name": name, "version": version, "purl": purl}
