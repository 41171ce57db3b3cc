"""Boots a guest kernel that shares this machine's files, and runs a Python script in it as root.

The default is User-Mode Linux, where a run takes less than a minute. Its nftables cannot run the overlay firewall, so
also run the tests in QEMU with a distribution's kernel, occasionally and after changing
datapath/firewall/overlay_firewall.py. That takes minutes. Run `apt-get install qemu-system-x86` and
`apt-get download linux-image-6.12…-cloud-amd64`, unpack the kernel with `dpkg -x`, and pass its directory:

    WEAVE_VM_KERNEL=/tmp/kernel pytest tests/kernel -k "test_esp or ipvs.py or neighbour_table.py"
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from tests.support import guest_boot
from tests.support.machine import DIE_WITH_PARENT
from tests.support.timeouts import EMULATION_TIMEOUT_S

HERE = Path(__file__).parent
LINUX, UML_MODULES = "usr/bin/linux.uml", "usr/lib/uml/modules"
INSTALLED = Path("/")
"""The root under which the `user-mode-linux` package is installed. Other versions may be unpacked elsewhere."""
SILENCE_MAX_S = 600
"""Scripts print a line after each step. A step takes seconds, or minutes on a busy machine."""
BOOT_SILENCE_MAX_S = 120
"""The same limit before the script starts. A boot takes seconds."""
BOOTS_MAX = 3
BEGAN = "began"
"""The file that the guest creates just before it starts the script."""
LOG = "log"
"""The file to which the guest writes the script's output."""
POLL_INTERVAL_S = 0.2
KERNEL = os.environ.get("WEAVE_VM_KERNEL", "")
"""The directory of an unpacked Debian kernel (cloud flavour), for QEMU."""
QEMU, VIRTIOFSD = "qemu-system-x86_64", "/usr/lib/qemu/virtiofsd"
MEMORY_BYTES = 1 << 30
MEMORY = f"{MEMORY_BYTES >> 20}M"
FILES = "files"
"""The virtiofsd socket through which QEMU accesses this machine's files."""
WITH_AES = "max,-erms,-fsrm,-la57,-vaes,-mpx,-pku,-pks,-smap"
"""A CPU with AES-NI and AVX2. With ERMS, the kernel would copy with `rep movsb`, which counts once for each byte."""
WITHOUT_AVX = "qemu64,+aes,+popcnt,+sse4.1,+sse4.2,+ssse3,+pclmulqdq"
"""Proxmox's x86-64-v2-AES, plus PCLMULQDQ, which every physical CPU with AES-NI has."""
WITHOUT_AES = "qemu64"
COUNTING_ARGS = "mitigations=off nokaslr norandmaps tsc=reliable cryptomgr.notests nowatchdog"
"""Kernel parameters that make instruction counts repeatable, and shorten the boot."""


@dataclass(frozen=True, slots=True)
class Qemu:
    """A guest in QEMU."""

    kernel: Path
    """The directory of an unpacked Debian kernel."""
    cpu: str = "max"
    counts_instructions: bool = False
    """The guest has one CPU, and its clock advances one nanosecond per instruction, whatever the machine's load."""


class GuestError(Exception):
    """The guest failed. The message ends with the guest's last output."""


class ScriptError(GuestError):
    """The guest worked, but its script has exited with an error."""


def why_no_guest() -> str:
    """Return why a guest cannot run on this machine, or "" if it can."""
    if os.geteuid() != 0:
        return "the guest's files are this machine's, and writing them needs root"
    if KERNEL and not has_qemu():
        return "qemu-system-x86 is not installed, and WEAVE_VM_KERNEL asks for it"
    if not KERNEL and not (INSTALLED / LINUX).exists():
        return "user-mode-linux is not installed (Debian, x86-64 only): NOTHING OF ESP IS TESTED"
    return ""


def has_qemu() -> bool:
    return shutil.which(QEMU) is not None and Path(VIRTIOFSD).exists()


def run(script: Path, out: Path, *, linux: Path | Qemu = INSTALLED, env: Mapping[str, str] | None = None) -> str:
    """Boot a guest, run `script` with the directory `out` as its argument, and return its output.

    A boot that fails before the script starts is not the script's fault, so it is retried with a warning. `linux` is
    the root of the `user-mode-linux` package, or a guest in QEMU. `env` is added to the guest's environment; its values
    must not contain spaces. Raises: GuestError, UnavailableError.
    """
    if KERNEL and linux == INSTALLED:
        linux = Qemu(Path(KERNEL))
    for boot in range(1, BOOTS_MAX + 1):
        for name in (BEGAN, "status", LOG, FILES):
            (out / name).unlink(missing_ok=True)
        try:
            return _run_once(script, out, linux, env or {})
        except GuestError as error:
            if boot == BOOTS_MAX or (out / BEGAN).exists():
                raise
            warnings.warn(f"boot {boot} of at most {BOOTS_MAX} has failed, the next begins: {error}", stacklevel=2)
    raise AssertionError("the last boot returns or raises")


def _run_once(script: Path, out: Path, linux: Path | Qemu, env: Mapping[str, str]) -> str:
    params = {
        **env,
        "loglevel": "3",
        "init": str(HERE / "guest_init.sh"),
        "weave_python": sys.executable,
        "weave_here": str(HERE),
        "weave_script": str(script),
        "weave_out": str(out),
    }
    try:
        with (out / "console").open("w") as console:
            if isinstance(linux, Qemu):
                _run_qemu(params, out, console, linux)
            else:
                _run_uml(params, out, console, linux)
    except GuestError as error:
        raise GuestError(f"{error}\n{_output_tail(out)}") from None
    status = _text(out / "status").strip()
    if status not in ("", "0") and (out / BEGAN).exists():
        raise ScriptError(f"the script ended with status {status}\n{_output_tail(out)}")
    if status != "0":
        reason = "the guest cannot load its modules" if status else "the guest ended before its script did"
        raise GuestError(f"{reason}\n{_output_tail(out)}")
    return _text(out / LOG)


def _run_uml(params: dict[str, str], out: Path, console: TextIO, linux: Path) -> None:
    root = {"root": "/dev/root", "rootfstype": "hostfs", "rootflags": "/"}
    uml_params = {"mem": MEMORY, "con": "null", "con0": "null,fd:1", "uml_dir": f"{out}/"}
    modules = {"weave_modules": str(linux / UML_MODULES)}
    command = (str(linux / LINUX), "rw", "quiet", *_kernel_args(root | uml_params | modules | params))
    _wait(_start(("env", f"TMPDIR={_memory_directory(out)}", *command), console), out)


def _memory_directory(out: Path) -> str:
    """Return a directory for the file that holds the memory of User-Mode Linux. Raises: GuestError.

    The file is mapped as executable. Docker mounts the default, `/dev/shm`, with `noexec` and a size of 64 MB.
    """
    candidates = ("/dev/shm", tempfile.gettempdir(), "/var/tmp", str(out))
    for directory in filter(os.path.isdir, candidates):
        filesystem = os.statvfs(directory)
        has_room = filesystem.f_bavail * filesystem.f_frsize >= MEMORY_BYTES
        if has_room and not filesystem.f_flag & (os.ST_NOEXEC | os.ST_RDONLY):
            return directory
    raise GuestError(
        f"User-Mode Linux needs {MEMORY}B in a directory that allows execution, and none of {', '.join(candidates)} "
        "has that; set TMPDIR to one"
    )


def _run_qemu(params: dict[str, str], out: Path, console: TextIO, qemu: Qemu) -> None:
    boot = guest_boot.prepare(qemu.kernel, out / "boot")
    files = out / FILES
    own = {"console": "ttyS0", "panic": "-1", "weave_modules": str(boot.modules), "weave_tools": str(boot.tools)}
    line = " ".join((*_kernel_args(own | params), *[COUNTING_ARGS] * qemu.counts_instructions))
    counting = ("-accel", "tcg,tb-size=1024", "-icount", "shift=0", "-smp", "1")
    cpus = counting if qemu.counts_instructions else ("-accel", "tcg,thread=multi", "-smp", "2")
    # Use chroot rather than the namespace sandbox, because pivot_root does not work in every environment.
    options = ("-o", "source=/", "-o", "cache=always", "-o", "sandbox=chroot")
    virtiofsd = _start((VIRTIOFSD, f"--socket-path={files}", *options), console)
    while not files.exists() and virtiofsd.poll() is None:
        time.sleep(0.05)
    # fmt: off
    command = (
        QEMU, *cpus, "-cpu", qemu.cpu, "-m", MEMORY, "-nodefaults", "-no-reboot",
        "-display", "none", "-serial", "stdio", "-append", line,
        "-kernel", str(boot.image), "-initrd", str(boot.initramfs),
        "-object", f"memory-backend-memfd,id=memory,size={MEMORY},share=on", "-numa", "node,memdev=memory",
        "-chardev", f"socket,id=files,path={files}", "-device", "vhost-user-fs-pci,chardev=files,tag=root",
    )
    # fmt: on
    try:
        _wait(_start(command, console), out, is_slow=qemu.counts_instructions)
    finally:
        _kill(virtiofsd)


def _start(command: tuple[str, ...], console: TextIO) -> subprocess.Popen[bytes]:
    command = (*DIE_WITH_PARENT, *command)
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True)


def _wait(guest: subprocess.Popen[bytes], out: Path, *, is_slow: bool = False) -> None:
    """Wait for the guest to exit, and kill it if it stops printing or we are interrupted. Raises: GuestError."""
    printed, since = -1, time.monotonic()
    try:
        while guest.poll() is None:
            now = sum(path.stat().st_size for path in (out / "console", out / LOG) if path.exists())
            if now != printed:
                printed, since = now, time.monotonic()
            silence_max_s = SILENCE_MAX_S if (out / BEGAN).exists() else BOOT_SILENCE_MAX_S
            silence_max_s = int(EMULATION_TIMEOUT_S) if is_slow else silence_max_s
            if time.monotonic() - since > silence_max_s:
                raise GuestError(f"the guest has printed nothing for {silence_max_s} s, and was ended")
            time.sleep(POLL_INTERVAL_S)
    finally:
        _kill(guest)


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and its process group."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def _kernel_args(params: dict[str, str]) -> tuple[str, ...]:
    return tuple(f"{name}={value}" for name, value in params.items())


def _output_tail(out: Path) -> str:
    console, log = (_text(out / name) or "(nothing)\n" for name in ("console", LOG))
    return f"console:\n{console[-2000:]}\nlog:\n{log[-6000:]}"


def _text(path: Path) -> str:
    return path.read_text("utf-8", errors="replace") if path.exists() else ""
