"""`make deb`: builds a Debian package with its own Python (`interpreter.py`), all dependencies, and their bytecode.

bin/python3 and bin/weave must stay where they are: during an upgrade, the previous agent starts helpers through them.
"""

import gzip
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import image
import interpreter
import rootfs
from architectures import Architecture, native

lazy from adapters.command import completion

HOME = "usr/lib/weavenet"
PREFIX = f"{HOME}/python"
"""Not `HOME`: there, lib/python3.15 is a link since 0.18, and dpkg never replaces a link with a directory."""
SITE = f"{PREFIX}/{interpreter.SITE}"
SCRIPTS = ("preinst", "postinst", "prerm", "postrm")
UPGRADE_CHECK = (
    *("adapters/shared/upgrade_check.py", "adapters/shared/link_addresses.py"),
    *("core/private_addresses.py", "core/wording/password_steps.py"),
)
"""`preinst` carries these modules, and runs them before the package is unpacked, on Python 3.11 or later."""
UNPACK = """\
    mkdir -p "$modules/{path.parent}"
    cat >"$modules/{path}" <<'END_OF_MODULE'
{text}END_OF_MODULE"""
COMPLETION = {
    "bash": "usr/share/bash-completion/completions/weave",
    "zsh": "usr/share/zsh/vendor-completions/_weave",
    "fish": "usr/share/fish/vendor_completions.d/weave.fish",
}
WEAVE = f"#!/{HOME}/bin/python3 -P\nimport sys\nfrom adapters.command.cli import main\nsys.exit(main())\n"
COPYRIGHT = """\
weavenet is Copyright 2026 The weavenet authors.

It is licensed under the Apache License, Version 2.0. On Debian systems, the
text of that licence is in /usr/share/common-licenses/Apache-2.0.

This package also contains the following Python packages. The copyright notices
and licence of each are in its .dist-info directory in
/{site}.

{packages}

The licences of Python and its libraries are in /{prefix}/share/licenses.
"""
CONTROL = """\
Package: weavenet
Version: {version}
Architecture: {architecture}
Maintainer: weavenet maintainers <root@localhost>
Installed-Size: {size}
Depends: libc6 (>= 2.28), libgcc-s1, libsqlite3-0 (>= 3.36), nftables
Recommends: iproute2
Section: net
Priority: optional
Description: network for containers on multiple hosts
 weavenet connects Docker, Compose, Podman and Kubernetes containers across
 hosts, with DNS and optional encryption. It needs no central server.
 .
 To create an encrypted network, run 'weave launch --secure'.
"""


def main() -> int:
    """Build the package, and print its path."""
    file = build(image.BUILD, native())
    print(f"deb: {file.relative_to(rootfs.ROOT)}, {file.stat().st_size >> 20} MiB")
    print(f"deb: install it with 'apt install ./{file.relative_to(rootfs.ROOT)}'")
    return 0


def build(directory: Path, architecture: Architecture) -> Path:
    """Build the package in a directory, and return its path. Raises: CalledProcessError, OSError."""
    tree = image.BUILD / "deb"
    shutil.rmtree(tree, ignore_errors=True)
    fill(tree, architecture)
    print(f"deb: packing for {architecture.name} ...", flush=True)
    file = pack(tree, image.project_version(), directory, architecture)
    shutil.rmtree(tree)
    return file


def fill(tree: Path, architecture: Architecture) -> None:
    """Stage the package's files in `tree`. Raises: CalledProcessError, OSError."""
    _copy_tree(python_directory(architecture), tree / PREFIX)
    files = [file.relative_to(rootfs.ROOT) for file in rootfs.project_files(architecture)]
    for file in files:
        copy(rootfs.ROOT / file, tree / SITE / file)
    packages = sorted({tree / SITE / file.parts[0] for file in files})
    interpreter.compile_modules(*packages, target=tree, prefix="/")
    _write(tree / HOME / "bin/weave", WEAVE, mode=0o755)
    (tree / HOME / "bin/python3").symlink_to(f"../python/{interpreter.PROGRAM}")
    # A virtual environment ignores the user's packages in ~/.local, which would come before ours.
    _write(tree / HOME / "pyvenv.cfg", f"home = /{PREFIX}/bin\ninclude-system-site-packages = false\n")
    (tree / HOME / "lib").mkdir()
    (tree / HOME / interpreter.LIBRARY).symlink_to(f"../python/{interpreter.LIBRARY}")
    (tree / "usr/bin").mkdir()
    (tree / "usr/bin/weave").symlink_to(f"/{HOME}/bin/weave")
    _add_system_files(tree)


def python_directory(architecture: Architecture) -> Path:
    """Return the package's `PREFIX` without this project, from a cache if possible. Raises: CalledProcessError."""
    inputs = b"".join(file.read_bytes() for file in rootfs.INPUTS) + f"{PREFIX} {rootfs.python_versions()}".encode()
    cache = image.BUILD / "python" / architecture.name
    directory = cache / hashlib.sha256(inputs).hexdigest()[:16]
    with image.locked(cache):
        if not directory.exists():
            interpreter.remove(cache, "*")
            rootfs.add_python(cache / "unfinished", f"/{PREFIX}", architecture)
            (cache / "unfinished").rename(directory)
    return directory


def pack(tree: Path, version: str, directory: Path, architecture: Architecture, *, level: int = 10) -> Path:
    """Pack a staged tree at a zstd compression level; return the package's path. Raises: CalledProcessError."""
    shutil.rmtree(tree / "DEBIAN", ignore_errors=True)
    size = sum(path.lstat().st_size for path in tree.rglob("*") if path.is_file()) >> 10
    _write(tree / "DEBIAN/md5sums", _md5sums(tree))
    _write(tree / "DEBIAN/control", CONTROL.format(version=version, architecture=architecture.name, size=size))
    for name in SCRIPTS:
        _write(tree / "DEBIAN" / name, maintainer_script(name, version), mode=0o755)
    file = directory / f"weavenet_{version}_{architecture.name}.deb"
    # With xz it would be a sixth smaller, and take ten times as long.
    command = ("dpkg-deb", "--root-owner-group", "-Zzstd", f"-z{level}", "--build", tree, file)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return file


def maintainer_script(name: str, version: str) -> str:
    """Return one of `SCRIPTS`, as the package has it."""
    modules = (UNPACK.format(path=Path(path), text=(rootfs.ROOT / path).read_text()) for path in UPGRADE_CHECK)
    script = (Path(__file__).parent / "debian" / name).read_text()
    return script.replace("@VERSION@", version).replace("@UPGRADE_CHECK@", "\n".join(modules))


def _md5sums(tree: Path) -> str:
    """Return the checksums that `dpkg --verify` and `debsums` compare the installed files with."""
    files = sorted(path for path in tree.rglob("*") if path.is_file() and not path.is_symlink())
    digests = (hashlib.md5(file.read_bytes(), usedforsecurity=False).hexdigest() for file in files)
    return "".join(f"{digest}  {file.relative_to(tree)}\n" for digest, file in zip(digests, files, strict=True))


def _copy_tree(source: Path, target: Path) -> None:
    """Copy files and links without their times, which would make the package depend on the age of a cache."""
    for path in sorted(source.rglob("*")):
        copied = target / path.relative_to(source)
        if path.is_symlink():
            copied.parent.mkdir(parents=True, exist_ok=True)
            copied.symlink_to(path.readlink())
        elif path.is_file():
            copy(path, copied)


def _add_system_files(tree: Path) -> None:
    """Add the systemd unit, shell completions, manual page and copyright file."""
    here = Path(__file__).parent
    copy(here / "weave.service", tree / "usr/lib/systemd/system/weave.service")
    copy(here / "50-weave.preset", tree / "usr/lib/systemd/system-preset/50-weave.preset")
    # It is no conffile, because Weave Net's users may have a file of that name, which a purge must not delete.
    copy(here / "debian/weave.default", tree / HOME / "weave.default")
    for shell, path in COMPLETION.items():
        _write(tree / path, completion.run([shell]))
    page = tree / "usr/share/man/man1/weave.1.gz"
    page.parent.mkdir(parents=True)
    page.write_bytes(gzip.compress((rootfs.ROOT / "docs/reference/weave.1").read_bytes(), mtime=0))
    packages = "\n".join(f"  {name} {version}" for name, version in rootfs.python_versions().items())
    _write(tree / "usr/share/doc/weavenet/copyright", COPYRIGHT.format(site=SITE, prefix=PREFIX, packages=packages))


def copy(file: Path, target: Path, mode: int | None = None) -> None:
    """Copy a file, with a mode that does not depend on the checkout's umask."""
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(file, target)
    target.chmod(mode or (0o755 if os.access(file, os.X_OK) else 0o644))


def _write(target: Path, text: str, mode: int = 0o644) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_text(text)
    target.chmod(mode)


if __name__ == "__main__":
    sys.exit(main())
