"""Checks the files in build/release. `make test-release` builds them, and then runs this file."""

import hashlib
import io
import json
import re
import subprocess
import tarfile
import zipfile
from collections.abc import Iterator
from importlib.util import cache_from_source
from pathlib import Path

import interpreter
import pytest
from architectures import AMD64, ARCHITECTURES, ARM64, Architecture
from release import DIRECTORY

from core.version import VERSION

ELF_MACHINES = {AMD64: 62, ARM64: 183}
ELF_MACHINE_BPF = 247
PER_ARCHITECTURE = (
    "weave-{version}-{name}.tar",
    "net-plugin-{version}-{name}.tar",
    "weavenet_{version}_{name}.deb",
    "weavenet-{version}-py3-none-linux_{machine}.whl",
)
SBOM = "weavenet-{version}-{name}.cdx.json"
each_architecture = pytest.mark.parametrize("architecture", ARCHITECTURES, ids=lambda each: each.name)


def released(pattern: str, architecture: Architecture) -> Path:
    return DIRECTORY / pattern.format(version=VERSION, name=architecture.name, machine=architecture.machine)


def contents(archive: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the data of each regular file in a release file."""
    if archive.suffix == ".whl":
        with zipfile.ZipFile(archive) as wheel:
            yield from ((name, wheel.read(name)) for name in wheel.namelist())
    elif archive.suffix == ".deb":
        yield from tar_contents(subprocess.check_output(("dpkg-deb", "--fsys-tarfile", archive)))
    else:
        yield from tar_contents(archive.read_bytes())


def tar_contents(archive: bytes) -> Iterator[tuple[str, bytes]]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in filter(tarfile.TarInfo.isfile, tar):
            data = tar.extractfile(member).read()
            yield from tar_contents(data) if member.name.endswith("/layer.tar") else [(member.name, data)]


@each_architecture
@pytest.mark.parametrize("pattern", PER_ARCHITECTURE)
def test_each_file_has_the_binaries_of_its_architecture_and_no_others(pattern: str, architecture: Architecture) -> None:
    files = contents(released(pattern, architecture))
    machines = {name: int.from_bytes(data[18:20], "little") for name, data in files if data.startswith(b"\x7fELF")}
    allowed = (ELF_MACHINES[architecture], ELF_MACHINE_BPF)
    assert [name for name, machine in machines.items() if machine not in allowed] == []
    own = {f"{name}-{architecture.machine}" for name in ("weave-net", "wait", "no-wait", "ordinary_frames")}
    assert own <= {Path(name).name for name in machines}


@each_architecture
def test_the_package_needs_no_newer_c_library_than_it_declares(architecture: Architecture) -> None:
    package = released(PER_ARCHITECTURE[2], architecture)
    programs = (data for _, data in contents(package) if data.startswith(b"\x7fELF"))
    newest = max(int(minor) for data in programs for minor in re.findall(rb"\0GLIBC_2\.(\d+)", data))
    depends = subprocess.check_output(("dpkg-deb", "--field", package, "Depends"), text=True)
    assert f"libc6 (>= 2.{newest})" in depends


@each_architecture
@pytest.mark.parametrize("pattern", PER_ARCHITECTURE[:3])
def test_the_pinned_python_is_shipped_with_licences_and_bytecode(pattern: str, architecture: Architecture) -> None:
    files = {Path(name) for name, _ in contents(released(pattern, architecture))}
    directories = {file.parent.name for file in files}
    assert {Path(pin.path).stem for pin in interpreter.shipped_pins(architecture.machine)} <= directories
    sources = (file for file in files if file.suffix == ".py")
    assert [file for file in sources if Path(cache_from_source(file)) not in files] == []


@each_architecture
def test_the_image_and_the_sbom_name_their_architecture(architecture: Architecture) -> None:
    files = dict(contents(released(PER_ARCHITECTURE[0], architecture)))
    (manifest,) = json.loads(files["manifest.json"])
    assert json.loads(files[manifest["Config"]])["architecture"] == architecture.name
    components = json.loads(released(SBOM, architecture).read_text())["components"]
    (libc,) = (component for component in components if component["name"] == "libc6")
    assert f"arch={architecture.name}&" in libc["purl"]


def test_one_apt_index_lists_all_architectures() -> None:
    assert "Architectures: amd64 arm64\n" in (DIRECTORY / "Release").read_text()
    for architecture in ARCHITECTURES:
        assert f"Filename: {released(PER_ARCHITECTURE[2], architecture).name}\n" in (DIRECTORY / "Packages").read_text()


def test_the_checksums_cover_every_file() -> None:
    sums = {name: digest for digest, name in map(str.split, (DIRECTORY / "SHA256SUMS").read_text().splitlines())}
    files = (file for file in DIRECTORY.iterdir() if file.name != "SHA256SUMS")
    assert sums == {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in files}
