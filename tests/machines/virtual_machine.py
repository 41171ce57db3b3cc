"""Whole machines under QEMU, joined by a bridge in a network namespace that has no route to the outside.

    with virtual_machines(debian_image("bookworm"), debian_image("trixie")) as (host1, host2):
        host1.run("ping -c1 host2")

Machine N is `hostN` at 198.18.2.N. Commands run as root over SSH. QEMU emulates the CPU, which works everywhere;
`WEAVE_QEMU_ACCEL=kvm` is much faster for x86-64 machines where KVM is available.
"""

import os
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from architectures import AMD64, ARM64

from tests.machines.debian_image import Image
from tests.support.machine import DIE_WITH_PARENT
from tests.support.privileges import why_unprivileged
from tests.support.timeouts import EMULATION_TIMEOUT_S
from tests.support.waiting import eventually

PROGRAMS = (
    *("qemu-system-x86_64", "qemu-system-aarch64", "qemu-aarch64-static"),
    *("mmdebstrap", "mke2fs", "debugfs", "ssh", "ssh-keygen", "systemctl", "tcpdump"),
)
EMULATION = "tcg,tb-size=1024"
QEMU = {
    AMD64: ("qemu-system-x86_64", "-accel", os.environ.get("WEAVE_QEMU_ACCEL", EMULATION), "-cpu", "Westmere"),
    # The CPU of a Raspberry Pi 4. Later ones have pointer authentication, which is slow to emulate.
    ARM64: ("qemu-system-aarch64", "-accel", EMULATION, "-machine", "virt", "-cpu", "cortex-a72"),
}
CONSOLES = {AMD64: "ttyS0", ARM64: "ttyAMA0"}
GATEWAY = "198.18.2.254"
"""The bridge. It is the guests' default route and DNS server, and neither forwards nor resolves."""
MACHINES_MAX = 9
KERNEL_OPTIONS = (
    *("root=/dev/vda", "ro", "quiet", "net.ifnames=0", "mitigations=off"),
    # On a busy machine, udev and the journal exceed systemd's time limits, and the guest would have no network.
    *(f"systemd.default_timeout_start_sec={EMULATION_TIMEOUT_S:.0f}", "systemd.service_watchdogs=no"),
    *("modules_load=virtio_net", "systemd.mask=ifupdown-pre.service", "systemd.getty_auto=no"),
    # The packages have already built the caches that systemd would rebuild at the first boot.
    "systemd.condition-needs-update=no",
)
SSH_OPTIONS = (
    *("BatchMode=yes", "IdentitiesOnly=yes", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"),
    *("LogLevel=ERROR", "ConnectTimeout=60", "ServerAliveInterval=15", "ServerAliveCountMax=12"),
)
STAND_IN_IMAGES = """
set -e
cd "$(mktemp -d)"
mkdir bin www
cp /bin/busybox bin/
for program in cat hostname httpd ip nc nslookup ping sh sleep true wget; do ln -s busybox bin/$program; done
echo {page} >www/index.html
tar -c . | docker import -c 'CMD ["sh"]' - alpine
tar -c . | docker import -c 'CMD ["httpd", "-f", "-h", "/www"]' - nginx
"""
PAGE = "served-by-the-stand-in-for-nginx"


def why_unavailable() -> str:
    """Return why this machine cannot run virtual machines; empty if it can."""
    if reason := why_unprivileged():
        return reason
    if os.uname().machine != "x86_64":
        return "virtual machines need an x86-64 host"
    missing = [program for program in PROGRAMS if shutil.which(program) is None]
    return f"not installed: {', '.join(missing)}; 'make test-machines' installs them" if missing else ""


@contextmanager
def virtual_machines(*images: Image) -> Iterator[tuple[VirtualMachine, ...]]:
    """Boot one machine per image, and remove the machines and their network afterwards."""
    assert len(images) <= MACHINES_MAX
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="weave-machines-")))
        _check("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key")
        namespace = directory.name
        _check("ip", "netns", "add", namespace)
        stack.callback(_check, "ip", "netns", "delete", namespace)
        _check("ip", "-n", namespace, "link", "add", "br0", "up", "type", "bridge")
        _check("ip", "-n", namespace, "address", "add", f"{GATEWAY}/24", "dev", "br0")
        machines = tuple(VirtualMachine(number, image, namespace, directory) for number, image in enumerate(images, 1))
        for machine in machines:
            stack.callback(machine.power_off)
            machine.power_on()
        for machine in machines:
            machine.wait_until_booted()
        yield machines


class VirtualMachine:
    """One machine with its own disk, which survives `reboot` and `power_off`."""

    def __init__(self, number: int, image: Image, namespace: str, directory: Path) -> None:
        self.name = f"host{number}"
        self.address = f"198.18.2.{number}"
        self._mac = f"52:54:00:00:00:0{number}"
        self._tap = f"tap{number}"
        self._image = image
        self._in_namespace = ("ip", "netns", "exec", namespace)
        self._key = directory / "key"
        self._directory = directory / self.name
        self._qemu: subprocess.Popen[bytes] | None = None
        self._ssh_master: subprocess.Popen[bytes] | None = None
        self._directory.mkdir()
        self._create_disk()
        _check(*self._in_namespace, "ip", "tuntap", "add", self._tap, "mode", "tap")
        _check(*self._in_namespace, "ip", "link", "set", self._tap, "master", "br0", "up")

    def run(self, script: str) -> str:
        """Run shell commands that must succeed, and return their standard output."""
        result = self.try_run(script)
        assert result.returncode == 0, (
            f"{self.name}: {script}: exit {result.returncode}\n{result.stdout}{result.stderr}"
        )
        return result.stdout.strip()

    def try_run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run shell commands; the exit status is 255 if the machine is unreachable."""
        return subprocess.run(
            self._ssh(script),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=EMULATION_TIMEOUT_S,
            check=False,
        )

    def upload(self, file: Path, target: str = "") -> None:
        """Copy a file to `target`, by default into root's home directory."""
        with file.open("rb") as source:
            command = self._ssh(f"cat >{shlex.quote(target or file.name)}")
            subprocess.run(command, stdin=source, timeout=EMULATION_TIMEOUT_S, check=True)

    def import_stand_in_images(self) -> None:
        """Create the Docker images `alpine` and `nginx` from busybox, because no registry is reachable."""
        self.run(STAND_IN_IMAGES.format(page=PAGE))

    @contextmanager
    def capture(self, file: Path) -> Iterator[None]:
        """Write the packets that cross this machine's NIC to a pcap file."""
        tcpdump = ("tcpdump", "--immediate-mode", "-U", "-i", self._tap, "-w", "-")
        command = (*self._in_namespace, *DIE_WITH_PARENT, *tcpdump)
        with file.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE) as process:
            assert process.stderr is not None
            assert any(b"listening on" in line for line in process.stderr), "tcpdump did not start"
            try:
                yield
            finally:
                process.terminate()
                process.communicate()

    def power_on(self) -> None:
        """Start QEMU without waiting for the boot, so that several machines can boot at once."""
        architecture = self._image.architecture
        kernel_options = " ".join((*KERNEL_OPTIONS, f"console={CONSOLES[architecture]}"))
        # fmt: off
        qemu = (
            *QEMU[architecture], "-smp", "1", "-m", "2G",
            "-nodefaults", "-display", "none", "-serial", "stdio", "-device", "virtio-rng-pci",
            "-kernel", self._image.kernel, "-initrd", self._image.initramfs, "-append", kernel_options,
            "-drive", f"file={self._directory / 'disk'},format=raw,if=virtio",
            "-netdev", f"tap,id=nic,ifname={self._tap},script=no,downscript=no",
            "-device", f"virtio-net-pci,netdev=nic,mac={self._mac},romfile=",
        )
        # fmt: on
        self._qemu = self._start(*self._in_namespace, *qemu)

    def wait_until_booted(self, previous_boot_id: str = "") -> None:
        """Wait until SSH responds and systemd has finished starting units."""
        try:
            eventually(lambda: self._boot_id() not in ("", previous_boot_id), "SSH", timeout_s=EMULATION_TIMEOUT_S)
        except AssertionError as error:
            console = (self._directory / "console").read_text(errors="replace")
            raise AssertionError(f"{self.name} did not boot: {error}\n{console[-4000:]}") from None
        # A login takes seconds under emulation, so commands share one connection.
        self._ssh_master = self._start(*self._ssh(options=("-M", "-N")))
        # The state may be `degraded`: on a busy machine, units with time limits of their own fail.
        self.try_run("systemctl is-system-running --wait")

    def reboot(self) -> None:
        """Shut down cleanly, and wait for the next boot."""
        boot_id = self.run("cat /proc/sys/kernel/random/boot_id")
        # The shutdown may close the connection before the exit status arrives.
        self.try_run("systemctl reboot")
        self._disconnect()
        self.wait_until_booted(boot_id)

    def power_off(self) -> None:
        """Cut the power."""
        self._disconnect()
        _kill(self._qemu)

    def _boot_id(self) -> str:
        assert self._qemu is not None
        assert self._qemu.poll() is None, "QEMU has exited"
        return self.try_run("cat /proc/sys/kernel/random/boot_id").stdout.strip()

    def _disconnect(self) -> None:
        _kill(self._ssh_master)
        (self._directory / "ssh").unlink(missing_ok=True)

    def _start(self, *command: str | Path) -> subprocess.Popen[bytes]:
        with (self._directory / "console").open("ab") as log:
            return subprocess.Popen((*DIE_WITH_PARENT, *command), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _ssh(self, *script: str, options: tuple[str, ...] = ()) -> tuple[str | Path, ...]:
        files = ("-F", "/dev/null", "-i", self._key, "-S", self._directory / "ssh")
        settings = (f"-o{option}" for option in SSH_OPTIONS)
        return (*self._in_namespace, "ssh", "-T", *files, *settings, *options, f"root@{self.address}", *script)

    def _create_disk(self) -> None:
        disk, source = self._directory / "disk", self._directory / "file"
        _check("cp", "--reflink=auto", "--sparse=always", self._image.disk, disk)
        hosts = "".join(f"198.18.2.{number} host{number}\n" for number in range(1, MACHINES_MAX + 1))
        nic = f"auto eth0\niface eth0 inet static\n address {self.address}/24\n gateway {GATEWAY}\n"
        files = {
            "/etc/hostname": f"{self.name}\n",
            "/etc/hosts": f"127.0.0.1 localhost\n{hosts}",
            "/etc/resolv.conf": f"nameserver {GATEWAY}\n",
            "/etc/network/interfaces": f"auto lo\niface lo inet loopback\n{nic}",
            "/root/.ssh/authorized_keys": self._key.with_suffix(".pub").read_text(),
        }
        for path, text in files.items():
            source.write_text(text)
            source.chmod(0o644)
            _check("debugfs", "-w", "-R", f"write {source} {path}", disk)
            # debugfs exits with 0 even if its command fails.
            assert _check("debugfs", "-R", f"cat {path}", disk) == text, f"cannot write {path} to {disk}"


def _check(*command: str | Path) -> str:
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{shlex.join(map(str, command))}: {result.stderr}"
    return result.stdout


def _kill(process: subprocess.Popen[bytes] | None) -> None:
    if process is not None:
        process.kill()
        process.wait()
