"""`make image`: builds the agent's image as a tar for `docker load`, without Docker and without root.

The image has two reproducible layers, which are cached by their inputs: the Debian and PyPI packages, and this project.
Concurrent builds are serialised. The script `weave`, which installs the image on a host, is written next to it.
"""

from __future__ import annotations

import fcntl
import hashlib
import io
import json
import os
import platform
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path

import rootfs

BUILD = rootfs.ROOT / "build"
LAYERS = BUILD / "layers"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin", "LANG": "C.UTF-8", "PYTHONDONTWRITEBYTECODE": "1"}
REPOSITORIES = ("weavenet/weave", "weavenet.invalid/weave")
"""The second is for the Kubernetes manifest: kubelet pulls a missing image, so nobody must be able to own its name."""
CREATED = "1970-01-01T00:00:00Z"


def main() -> int:
    """Build the image, and print its path."""
    BUILD.mkdir(exist_ok=True)
    lock = os.open(BUILD, os.O_RDONLY | os.O_CLOEXEC)
    fcntl.flock(lock, fcntl.LOCK_EX)
    version = project_version()
    image = BUILD / f"weave-{version}.tar"
    base, application = layers()
    config = _config([_digest(base), _digest(application)], version)
    name = hashlib.sha256(config).hexdigest()
    if _name_of(image) != name:
        with tempfile.TemporaryDirectory(dir=BUILD) as directory:
            unpack(Path(directory))
            rootfs.try_out(Path(directory))
        _write_image(image, name, config, (base, application), [f"{repo}:{version}" for repo in REPOSITORIES])
    (BUILD / "weave").write_text(Path(__file__).with_name("weave.sh").read_text().replace("@VERSION@", version))
    (BUILD / "weave").chmod(0o755)
    print(f"image: weavenet/weave:{version}, {sum(file.stat().st_size for file in (base, application)) >> 20} MiB")
    print(f"image: {image.relative_to(rootfs.ROOT)}; load it with 'docker load -i {image.relative_to(rootfs.ROOT)}'")
    return 0


def project_version() -> str:
    """Return the version of the agent."""
    sys.path.insert(0, str(rootfs.ROOT))
    from core.version import VERSION

    return VERSION


def layers() -> tuple[Path, Path]:
    """Return the tars of both layers, building them unless they are cached."""
    tools = Path(rootfs.__file__).read_bytes()
    versions = json.dumps([rootfs.debian_versions(), rootfs.python_versions()]).encode()
    base_key = hashlib.sha256(tools + versions)
    application_key = hashlib.sha256(tools)
    for file in (*rootfs.sources(), rootfs.UNIT):
        application_key.update(f"{file.relative_to(rootfs.ROOT)}\0".encode() + file.read_bytes())
    base = LAYERS / f"base-{base_key.hexdigest()[:16]}.tar"
    application = LAYERS / f"application-{application_key.hexdigest()[:16]}.tar"
    _make(base, rootfs.make_base)
    _make(application, rootfs.make_application)
    return base, application


def unpack(tree: Path) -> None:
    """Fill a directory with the files of the image."""
    for layer in layers():
        with tarfile.open(layer) as tar:
            tar.extractall(tree, filter="tar")


def _make(layer: Path, fill: Callable[[Path], None]) -> None:
    if layer.exists():
        return
    LAYERS.mkdir(parents=True, exist_ok=True)
    kind = layer.name.partition("-")[0]
    print(f"image: building layer {kind}", flush=True)
    with tempfile.TemporaryDirectory(dir=LAYERS) as directory:
        tree = Path(directory) / "tree"
        tree.mkdir()
        fill(tree)
        packed = Path(directory) / "tar"
        rootfs.pack(tree, packed)
        for old in LAYERS.glob(f"{kind}-*.tar"):
            old.unlink()
        packed.replace(layer)


def _config(digests: list[str], version: str) -> bytes:
    config = {
        "architecture": ARCHITECTURES[platform.machine()],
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
    except (OSError, tarfile.TarError):
        return ""


def _digest(file: Path) -> str:
    with file.open("rb") as data:
        return hashlib.file_digest(data, "sha256").hexdigest()


if __name__ == "__main__":
    for needed in ("apt-get", "dpkg-deb", "llvm-strip", "unshare"):
        if shutil.which(needed) is None:
            sys.exit(f"image: {needed} is missing; the image is built on Debian 12, see setup.sh")
    sys.exit(main())
