"""Disk images of whole Debian systems, with Debian's kernel, systemd, AppArmor and Docker.

`mmdebstrap` builds an image from the mirror that this machine's apt uses. It takes some minutes, and longer for arm64,
whose maintainer scripts run under emulation, so images stay in the download cache. An image has no hostname, address or
SSH key for root: `virtual_machine.py` adds them to each copy.
"""

import shutil
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from architectures import AMD64, ARM64, Architecture

from tests.support import debian_root
from tests.support import download_cache as cache

PACKAGES = (
    *("apparmor", "dbus", "libpam-systemd", "systemd-timesyncd", "ifupdown", "openssh-server"),
    *("busybox-static", "curl", "docker.io", "iproute2", "libsqlite3-0", "nftables", "tcpdump"),
)
"""A guest reaches no mirror, so these include the dependencies of our package."""
KERNELS = {AMD64: "linux-image-amd64", ARM64: "linux-image-cloud-arm64"}
"""The cloud kernel has far fewer modules to unpack under emulation."""
WITH_EMULATOR = """
set -e
mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
[ -e /proc/sys/fs/binfmt_misc/qemu-$0 ] || cat /usr/lib/binfmt.d/qemu-$0.conf >/proc/sys/fs/binfmt_misc/register
exec "$@"
"""
"""Registers the emulator of qemu-user-static, as systemd does at boot; a container has no systemd."""
DISK_SIZE = "6G"
BUILD_TIMEOUT_S = 3_600
SMALL_INITRAMFS = """
mkdir -p "$1/etc/initramfs-tools/conf.d" "$1/usr/share/initramfs-tools/modules.d"
echo MODULES=list >"$1/etc/initramfs-tools/conf.d/virtio"
printf '%s\\n' virtio_pci virtio_blk ext4 crc32c_generic >"$1/usr/share/initramfs-tools/modules.d/virtio"
"""
"""Unpacking the default initramfs takes long under emulation."""
CONFIGURE = """
set -e
cd "$1"
systemctl --root="$1" disable apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service
echo '/dev/vda / ext4 defaults 0 1' >etc/fstab
mkdir -p -m 700 root/.ssh
# Each guest generates its own machine ID, and none can reach a mirror.
: >etc/machine-id
: >etc/apt/sources.list
rm -f var/lib/dbus/machine-id etc/hostname etc/hosts etc/resolv.conf etc/network/interfaces
"""


@dataclass(frozen=True, slots=True)
class Image:
    """The files from which QEMU boots a machine. They are shared, so a machine writes to a copy of the disk."""

    disk: Path
    kernel: Path
    initramfs: Path
    architecture: Architecture


def debian_image(suite: str, extra_packages: tuple[str, ...] = (), *, architecture: Architecture = AMD64) -> Image:
    """Return the image of a suite such as `bookworm`, building it if necessary. Raises: UnavailableError."""
    # Since Debian 13 the Docker client is a separate package.
    packages = (KERNELS[architecture], *PACKAGES, *extra_packages, *(() if suite == "bookworm" else ("docker-cli",)))
    name = f"{suite}-machine-{cache.key_of(packages)}"
    build = partial(_build, suite, packages, architecture)
    with cache.locked(name):
        directory = cache.newest(name, (SMALL_INITRAMFS, CONFIGURE, DISK_SIZE), build)
    return Image(directory / "disk", directory / "vmlinuz", directory / "initrd.img", architecture)


def _build(suite: str, packages: tuple[str, ...], architecture: Architecture, directory: Path) -> None:
    root, what = directory / "root", f"the disk image of Debian {suite} for {architecture.name}"
    options = ("--mode=root", "--variant=important", "--dpkgopt=force-unsafe-io", f"--include={','.join(packages)}")
    options += (f"--architectures={architecture.name}", "--skip=check/qemu", f"--essential-hook={SMALL_INITRAMFS}")
    emulator = () if architecture.is_native else ("sh", "-c", WITH_EMULATOR, architecture.machine)
    # In a private mount namespace, an interrupted build leaves no /dev or /proc mounted inside the cache.
    command = ("unshare", "--mount", *emulator, "mmdebstrap", *options, suite, root, debian_root.mirror())
    cache.run(*command, what=what, timeout_s=BUILD_TIMEOUT_S)
    cache.run("sh", "-c", CONFIGURE, "sh", root, what=what)
    for name in ("vmlinuz", "initrd.img"):
        (file,) = (root / "boot").glob(f"{name}-*")
        shutil.copy(file, directory / name)
    cache.run("mke2fs", "-q", "-t", "ext4", "-d", root, directory / "disk", DISK_SIZE, what=what)
    shutil.rmtree(root)
