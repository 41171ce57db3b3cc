"""`make image`: builds the agent's image as a tar for `docker load`, without Docker and without root.

The image has two reproducible layers, which are cached by their inputs: the base with Python, and this project.
Concurrent builds are serialised. The script `weave`, which installs the image on a host, is written next to it.
"""

import fcntl
import hashlib
import io
import json
import os
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import rootfs
from architectures import Architecture, native

lazy from core.version import VERSION

BUILD = rootfs.ROOT / "build"
LAYERS = BUILD / "layers"
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin", "LANG": "C.UTF-8", "PYTHONDONTWRITEBYTECODE": "1"}
REPOSITORIES = ("weavenet/weave", "weavenet.invalid/weave")
"""The second is for the Kubernetes manifest: kubelet pulls a missing image, so nobody must be able to own its name."""
CREATED = "1970-01-01T00:00:00Z"


def main() -> int:
    """Build the image for this machine's architecture, and print its path."""
    version = project_version()
    image = BUILD / f"weave-{version}.tar"
    with locked(BUILD):
        build(image, native())
        write_install_script(BUILD)
    print(f"image: weavenet/weave:{version}, {image.stat().st_size >> 20} MiB")
    print(f"image: {image.relative_to(rootfs.ROOT)}; load it with 'docker load -i {image.relative_to(rootfs.ROOT)}'")
    return 0


def build(image: Path, architecture: Architecture) -> None:
    """Write the image to a file, unless that is up to date. Raises: CalledProcessError, OSError."""
    version = project_version()
    parts = layers(architecture)
    config = _config([_digest(part) for part in parts], version, architecture)
    name = hashlib.sha256(config).hexdigest()
    if _name_of(image) != name:
        with tempfile.TemporaryDirectory(dir=BUILD) as directory:
            unpack(Path(directory), architecture)
            rootfs.try_out(Path(directory), architecture)
        _write_image(image, name, config, parts, [f"{repo}:{version}" for repo in REPOSITORIES])


def write_install_script(directory: Path) -> None:
    """Write the script `weave`, which is the same for all architectures."""
    script = Path(__file__).with_name("weave.sh").read_text()
    (directory / "weave").write_text(script.replace("@VERSION@", project_version()))
    (directory / "weave").chmod(0o755)


def project_version() -> str:
    """Return the version of the agent."""
    sys.path.insert(0, str(rootfs.ROOT))
    return VERSION


def layers(architecture: Architecture) -> tuple[Path, Path]:
    """Return the tars of both layers, building them unless they are cached."""
    directory = LAYERS / architecture.name
    tools = b"".join(file.read_bytes() for file in rootfs.INPUTS)
    with locked(directory):
        versions = json.dumps([rootfs.debian_versions(architecture), rootfs.python_versions()]).encode()
        base_key = hashlib.sha256(tools + versions)
        application_key = hashlib.sha256(tools)
        for file in (*rootfs.sources(architecture), rootfs.UNIT):
            application_key.update(f"{file.relative_to(rootfs.ROOT)}\0".encode() + file.read_bytes())
        base = directory / f"base-{base_key.hexdigest()[:16]}.tar"
        application = directory / f"application-{application_key.hexdigest()[:16]}.tar"
        _make(base, rootfs.make_base, architecture)
        _make(application, rootfs.make_application, architecture)
    return base, application


def unpack(tree: Path, architecture: Architecture) -> None:
    """Fill a directory with the files of the image."""
    for layer in layers(architecture):
        with tarfile.open(layer) as tar:
            # The default filter refuses absolute links.
            tar.extractall(tree, filter="tar")


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Create a directory if necessary, and keep other builds out of it."""
    directory.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _make(layer: Path, fill: Callable[[Path, Architecture], None], architecture: Architecture) -> None:
    if layer.exists():
        return
    kind = layer.name.partition("-")[0]
    print(f"image: building layer {kind} for {architecture.name}", flush=True)
    with tempfile.TemporaryDirectory(dir=layer.parent) as directory:
        tree = Path(directory) / "tree"
        tree.mkdir()
        fill(tree, architecture)
        packed = Path(directory) / "tar"
        rootfs.pack(tree, packed)
        for old in layer.parent.glob(f"{kind}-*.tar"):
            old.unlink()
        packed.replace(layer)


def _config(digests: list[str], version: str, architecture: Architecture) -> bytes:
    config = {
        "architecture": architecture.name,
        "os": "linux",
        "created": CREATED,
        "config": {
            "Entrypoint": ["/usr/bin/weave"],
            "Env": [f"{name}={value}" for name, value in ENVIRONMENT.items()],
            "WorkingDir": "/root",
            "Labels": {"org.opencontainers.image.title": "weavenet", "org.opencontainers.image.version": version},
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]},
        "history": [{"created": CREATED, "created_by": "make image"} for _ in digests],
    }
    return json.dumps(config, sort_keys=True).encode()


def _write_image(image: Path, name: str, config: bytes, parts: tuple[Path, ...], tags: list[str]) -> None:
    manifest = [{"Config": f"{name}.json", "RepoTags": tags, "Layers": [f"{part.stem}/layer.tar" for part in parts]}]
    unfinished = image.with_suffix(".tmp")
    with tarfile.open(unfinished, "w") as tar:
        for file, data in ((f"{name}.json", config), ("manifest.json", json.dumps(manifest).encode())):
            member = tarfile.TarInfo(file)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
        for part in parts:
            member = tarfile.TarInfo(f"{part.stem}/layer.tar")
            member.size = part.stat().st_size
            with part.open("rb") as data_of_part:
                tar.addfile(member, data_of_part)
    os.replace(unfinished, image)


def _name_of(image: Path) -> str:
    """Return the configuration digest of an existing image; empty if there is none."""
    try:
        with tarfile.open(image) as tar:
            first = tar.next()
            return first.name.removesuffix(".json") if first is not None else ""
    except OSError, tarfile.TarError:
        return ""


def _digest(file: Path) -> str:
    with file.open("rb") as data:
        return hashlib.file_digest(data, "sha256").hexdigest()


if __name__ == "__main__":
    for needed in ("apt-get", "dpkg-deb", "llvm-strip", "unshare"):
        if shutil.which(needed) is None:
            sys.exit(f"image: {needed} is missing; the image is built on Debian 12, see setup.sh")
    sys.exit(main())
