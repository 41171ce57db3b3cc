"""`make update-interpreter` pins the newest builds of Python and its libraries in `interpreter.lock`.

With `--check`, as in the nightly `make check-interpreter`, it changes nothing, and fails if there is an update.
"""

import argparse
import asyncio
import os
import sys
import tempfile
from pathlib import Path

import interpreter
import interpreter_lock
import rattler
from interpreter_lock import CHANNEL, SUBDIRS, Pin

PYTHON = f"python {interpreter.VERSION}.* *_cp{interpreter.VERSION.replace('.', '')}"
"""The build string excludes the free-threaded and debug builds."""
PACKAGES = ("python", "bzip2", "libexpat", "libffi", "liblzma", "libmpdec", "libzlib", "openssl", "zstd")
"""SQLite is the distribution's, because conda-forge's needs ICU on arm64. Debian 12's OpenSSL is too old."""
OLDEST_SYSTEM = {"__glibc": "2.28", "__linux": "5.10", "__unix": "0"}


def main() -> int:
    """Print the updates, and pin them unless this is only a check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, and fail if there is an update")
    args = parser.parse_args()
    pinned = {(pin.machine, pin.name): pin for machine in SUBDIRS for pin in interpreter_lock.read(machine)}
    newest = [pin for machine in SUBDIRS for pin in asyncio.run(_newest(machine))]
    updates = [pin for pin in newest if pin not in pinned.values()]
    if not updates:
        print(f"interpreter: all {len(newest)} packages are up to date")
        return 0
    for pin in updates:
        old = pinned.get((pin.machine, pin.name))
        print(f"interpreter: {pin.name} for {pin.machine}: {_describe(old) if old else 'none'} -> {_describe(pin)}")
    if args.check:
        print("interpreter: run 'make update-interpreter', and make a release if an update fixes a vulnerability")
        return 1
    interpreter_lock.write(newest)
    return 0


async def _newest(machine: str) -> list[Pin]:
    """Return the newest packages that work together on the oldest supported system."""
    system = [
        rattler.GenericVirtualPackage(rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0"))
        for name, version in OLDEST_SYSTEM.items()
    ]
    with tempfile.TemporaryDirectory() as cache:
        records = await rattler.solve(
            [os.environ.get("WEAVE_CONDA_CHANNEL", CHANNEL)],
            [PYTHON],
            gateway=rattler.Gateway(cache_dir=Path(cache)),
            platforms=[SUBDIRS[machine], "noarch"],
            virtual_packages=system,
        )
    pins = (Pin(machine, it.name.normalized, str(it.version), str(it.build), it.sha256.hex()) for it in records)
    return sorted(pin for pin in pins if pin.name in PACKAGES)


def _describe(pin: Pin) -> str:
    return f"{pin.version} ({pin.build}, SHA-256 {pin.sha256[:12]})"


if __name__ == "__main__":
    sys.exit(main())
