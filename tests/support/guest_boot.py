"""Prepares what QEMU needs to boot an unpacked Debian kernel with this machine's files as its root file system."""

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.support import debian_root

PROGRAMS = {"wg": "usr/bin/wg", "ethtool": "sbin/ethtool"}
"""Programs for the guest's `PATH`, and their paths in Debian's packages."""
INIT = """#!/busybox sh
for module in /*.ko*; do [ ! -e "$module" ] || /busybox insmod "$module"; done
/busybox mount -t virtiofs root /mnt && exec /busybox switch_root /mnt "$weave_here/guest_init.sh"
"""


@dataclass(frozen=True, slots=True)
class BootFiles:
    """The files of one guest."""

    image: Path
    initramfs: Path
    """Mounts the root file system. Debian 12's kernel has virtiofs only as a module."""
    modules: Path
    tools: Path
    """A directory with `PROGRAMS`, and a `modprobe` for this kernel, through which it loads modules on demand."""


def prepare(kernel: Path, directory: Path) -> BootFiles:
    """Create the files in `directory`, and index the kernel's modules if necessary. Raises: UnavailableError."""
    packages = debian_root.guest_tools()
    shutil.rmtree(directory, ignore_errors=True)
    tools = directory / "bin"
    tools.mkdir(parents=True)
    for name, path in PROGRAMS.items():
        (tools / name).symlink_to(packages / path)
    # Since Debian 13, the modules are under `usr`.
    modules = next(path for parent in ("lib", "usr/lib") for path in (kernel / parent).glob("modules/*"))
    base = modules.parents[2]
    for name in ("depmod", "modprobe"):
        (directory / name).symlink_to(packages / "bin/kmod")
    if not (modules / "modules.dep.bin").exists():
        subprocess.run((directory / "depmod", "--basedir", base, modules.name), check=True)
    _write_script(tools / "modprobe", f'#!/bin/sh\nexec {directory}/modprobe -d {base} -S {modules.name} "$@"\n')
    initramfs = _initramfs(directory, packages / "bin/busybox", tools / "modprobe")
    # After Debian 13, the package has the image beside the modules.
    image = next((kernel / "boot").glob("vmlinuz-*"), modules / "vmlinuz")
    return BootFiles(image, initramfs, modules, tools)


def _initramfs(directory: Path, busybox: Path, modprobe: Path) -> Path:
    root = directory / "root"
    (root / "mnt").mkdir(parents=True)
    shutil.copy(busybox, root)
    _write_script(root / "init", INIT)
    steps = subprocess.check_output((modprobe, "--show-depends", "--all", "virtio_pci", "virtiofs"), text=True)
    needed = dict.fromkeys(Path(step.split()[1]) for step in steps.splitlines() if step.startswith("insmod "))
    for number, module in enumerate(needed):
        shutil.copy(module, root / f"{number:02}-{module.name}")
    names = "\n".join(path.name for path in root.iterdir()).encode()
    archive = subprocess.run(
        (busybox, "cpio", "-o", "-H", "newc"), input=names, cwd=root, capture_output=True, check=True
    )
    (directory / "initramfs").write_bytes(archive.stdout)
    return directory / "initramfs"


def _write_script(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)
