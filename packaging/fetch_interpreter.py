"""Installs the Python of `interpreter.lock` in a directory, for `setup.sh` and for the builds of the packages.

`setup.sh` runs this where there is no Python 3.15 yet, so it must run on Debian 12's 3.11. Each archive is compared
with the lock before it is opened, also a cached one. No program of the packages runs, so it works for any architecture.

WEAVE_CONDA_CHANNEL may name the URL of a mirror of the channel.
"""

import argparse
import asyncio
import hashlib
import os
import platform
import shutil
import sys
import tempfile
from pathlib import Path

import interpreter_lock
import rattler
from interpreter_lock import CHANNEL, LOCK, SUBDIRS, Pin
from rattler.networking import RetryMiddleware
from rattler.package_streaming import download_to_path

ARCHIVES = Path(__file__).parents[1] / "build" / "conda"


def main() -> None:
    """Install the interpreter as the command line says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", type=Path, help="the directory to create")
    parser.add_argument("--machine", choices=SUBDIRS, default=platform.machine(), help="the architecture")
    parser.add_argument("--prefix", type=Path, help="the path from which it will run, if that is not the target")
    parser.add_argument("--archives", type=Path, default=ARCHIVES, help="the directory that keeps the downloads")
    args = parser.parse_args()
    target = args.target.absolute()
    asyncio.run(install(target, args.prefix or target, args.machine, args.archives))


async def install(target: Path, prefix: Path, machine: str, archives: Path) -> None:
    """Create `target` with the pinned packages and their licences. Raises: SystemExit."""
    files = [await _verified_archive(pin, archives) for pin in interpreter_lock.read(machine)]
    records = [await rattler.RepoDataRecord.from_package_archive(file.absolute()) for file in files]
    target.mkdir(parents=True)
    # A lasting cache of unpacked files would bypass the checksums.
    with tempfile.TemporaryDirectory(dir=target.parent) as unpacked:
        await rattler.install(
            records,
            target,
            cache_dir=Path(unpacked),
            platform=rattler.Subdir(SUBDIRS[machine]),
            alternative_target_prefix=prefix,
            execute_link_scripts=False,
            show_progress=False,
        )
        for licences in Path(unpacked).glob("*/info/licenses"):
            shutil.copytree(licences, target / "share/licenses" / licences.parents[1].name)
    _trust_host(target / "ssl")


async def _verified_archive(pin: Pin, archives: Path) -> Path:
    """Return the package's file, which is downloaded unless `archives` has it intact. Raises: SystemExit."""
    file = archives / pin.path
    if file.exists() and _sha256(file) == pin.sha256:
        return file
    file.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=file.parent) as directory:
        download = Path(directory, file.name)
        await _download(pin, download)
        if (actual := _sha256(download)) != pin.sha256:
            sys.exit(
                f"interpreter: {pin.path} has the SHA-256 {actual}, but {LOCK.name} requires {pin.sha256}. "
                "The download is damaged or forged, and was discarded; check your proxy or mirror, and try again."
            )
        download.replace(file)
    return file


async def _download(pin: Pin, file: Path) -> None:
    channel = rattler.Channel(os.environ.get("WEAVE_CONDA_CHANNEL", CHANNEL))
    try:
        await download_to_path(rattler.Client([RetryMiddleware()]), channel.base_url + pin.path, file)
    except RuntimeError as error:
        sys.exit(
            f"interpreter: cannot download {pin.path} from {CHANNEL}: {error}. "
            "Check the network, or set WEAVE_CONDA_CHANNEL to the URL of a mirror."
        )


def _trust_host(directory: Path) -> None:
    """Make OpenSSL trust the host's authorities. The host's openssl.cnf is for another build, and is not read."""
    shutil.rmtree(directory)
    directory.mkdir()
    for name in ("certs", "cert.pem"):
        (directory / name).symlink_to(f"/etc/ssl/{name}")


def _sha256(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


if __name__ == "__main__":
    main()
