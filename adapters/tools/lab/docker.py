"""Runs a Docker daemon on a lab host, isolated from this machine's own Docker, weavenet and files.

Such a host also has mount, PID, IPC and UTS namespaces. They belong to an init process, so they outlive a crashed
daemon, and killing that process kills every container. /run, /var/lib, /etc and the project's directory are private, so
Docker and weavenet use their default paths. This machine's other files are read-only, unless the lab was forced.
"""

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from adapters.shared.polling import polls
from adapters.tools.lab import kernel
from adapters.tools.lab.file import LabError
from adapters.tools.lab.kernel import Namespace
from core.defaults.docker import DOCKER_ADDRESS

START_TIMEOUT_S = 180.0
"""After a power cut, the daemon responds only when it has restarted its containers."""
POLL_S = 0.2
LOG_LINES = 8
PROJECT_LINK, FORCED_MARK = ".project", ".forced"
"""In the lab's disk directory: a link to the project, and a file that leaves this machine's files writable."""
PID_FILE, LOG_FILE = "unshare.pid", "docker.log"
EXITED = "dockerd exited with status"
CLIENT_CONFIG = "/var/lib/docker-client"
MACHINE_VARIABLES = (
    *("DOCKER_CONTEXT", "DOCKER_TLS", "DOCKER_CERT_PATH", "ORIG_DOCKER_HOST", "BUILDX_", "BUILDKIT_", "CONTAINERD_"),
    *("WEAVE_RUNTIME_DIR", "WEAVE_DATA_DIR", "XDG_RUNTIME_DIR", "TMPDIR"),
)
"""Prefixes of the environment variables that refer to this machine's daemons and directories."""
BRIDGE_SYSCTLS = Path("/proc/sys/net/bridge")
INIT = f"""
host=$1 disk=$2 netns=$3 cgroup=$4 project=$5 forced=$6 home=$7
bind() {{ mkdir -p "$2"; mount -n --bind "$1" "$2"; mount -n -o remount,bind,rw "$2"; }}
echo "$host" >/proc/sys/kernel/hostname
[ "$forced" ] || findmnt --list --noheadings --output TARGET --options rw | while read -r path; do
    case $path/ in /proc/* | /sys/* | /dev/* | /run/* | /var/lib/*) continue ;; esac
    ! mountpoint -q "$path" || mount -n -o remount,bind,ro "$path"
done
mount -n -t tmpfs -o mode=755 run "$disk/run"
cd "$disk/run"
mkdir netns lock .disk .cgroup .upper .work
for path in "$netns".*; do
    [ ! -e "$path" ] || {{ touch "${{path#/run/}}"; mount -n --bind "$path" "${{path#/run/}}"; }}
done
bind "$disk" .disk
bind "$home" "${{home#/run/}}"
mount -n --move "$disk/run" /run
cd /run
# Docker configures its bridges through sysfs, which shows the network namespace of the process that mounted it.
mount -n --rbind /sys/fs/cgroup .cgroup
mount -n -t sysfs sysfs /sys
mount -n --move .cgroup /sys/fs/cgroup
chmod 1777 .upper
[ "$forced" ] || mount -n -t overlay -o lowerdir=/tmp,upperdir=.upper,workdir=.work tmp /tmp
bind .disk/etc /etc
bind .disk/lib /var/lib
[ -z "$project" ] || bind .disk/project "$project"
mount -n --make-rshared /
echo ready
exec >&2
set +e
dockerd --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "$cgroup"
echo "{EXITED} $?"
# The shell reaps orphans while it waits.
while :; do sleep infinity; done
"""


def prepare(lab: str, project: Path | None, *, is_forced: bool) -> None:
    """Check the installation, and create the lab's disk directory, which marks it as a Docker lab. Raises: LabError."""
    for program in ("dockerd", "docker"):
        if shutil.which(program) is None:
            raise LabError(f"this lab needs Docker Engine, but {program} is not in PATH; install Docker first")
    kernel.disk(lab).mkdir(parents=True, mode=0o700)
    if project is not None:
        (kernel.disk(lab) / PROJECT_LINK).symlink_to(project)
    if is_forced:
        (kernel.disk(lab) / FORCED_MARK).touch()
    # Docker would load this module, whose defaults subject this machine's own bridges to its firewall.
    if not BRIDGE_SYSCTLS.exists() and shutil.which("modprobe"):
        subprocess.run(("modprobe", "--quiet", "br_netfilter"), check=False)
        for sysctl in BRIDGE_SYSCTLS.glob("bridge-nf-call-*"):
            sysctl.write_text("0")


def is_used(lab: str) -> bool:
    """Return whether the hosts of a running lab have Docker."""
    return kernel.disk(lab).exists()


def project_of(lab: str) -> Path | None:
    """Return the directory of which each host has a copy."""
    link = kernel.disk(lab) / PROJECT_LINK
    return link.readlink() if link.is_symlink() else None


def install(host: Namespace, addresses: Mapping[str, str]) -> None:
    """Create the files that survive a power cut. `addresses` are those of the linked hosts. Raises: LabError."""
    disk = kernel.disk(host.lab) / host.host
    client = disk / Path(CLIENT_CONFIG).relative_to("/var")
    for directory in (client, disk / "run"):
        directory.mkdir(parents=True)
    # The user's plugins, such as Compose, but not the user's contexts.
    own = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker")
    (client / "cli-plugins").symlink_to(own.absolute() / "cli-plugins")
    for source, name in (("/etc", "etc"), (project_of(host.lab), "project")):
        if source is not None:
            kernel.run_tool(("cp", "--archive", "--reflink=auto", str(source), str(disk / name)))
    names = {"localhost": "127.0.0.1", host.host: "127.0.1.1", **addresses}
    files = {
        "hosts": "".join(f"{address} {name}\n" for name, address in names.items()),
        "resolv.conf": "nameserver 127.0.0.1\n",
    }
    replaced = ("docker", "containerd", "cni", "weave", "default/weave", *files)
    kernel.run_tool(("rm", "-rf", *(str(disk / "etc" / name) for name in replaced)))
    for name, text in files.items():
        (disk / "etc" / name).write_text(text)


def boot(host: Namespace) -> None:
    """Create the host's other namespaces, and start its daemon without waiting for it. Raises: LabError."""
    home, disk = kernel.directory(host.lab, host.host), kernel.disk(host.lab)
    cgroup, forced = f"/{kernel.cgroup(host.lab, host.host)}", "yes" if (disk / FORCED_MARK).exists() else ""
    args = (host.host, disk / host.host, host.path, cgroup, project_of(host.lab) or "", forced, home)
    unshare = ("unshare", "--mount", "--uts", "--ipc", "--pid", "--kill-child", "--mount-proc")
    with (home / LOG_FILE).open("w") as log:
        process = subprocess.Popen(
            ("nsenter", f"--net={host.path}", *unshare, "sh", "-ec", INIT, "init", *args),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            # In another locale, findmnt escapes the letters of mount points.
            env=environment(os.environ) | {"LC_ALL": "C.UTF-8"},
            start_new_session=True,
        )
    assert process.stdout is not None
    with process.stdout as output:
        if output.readline() != b"ready\n":
            raise _start_error(host, "its file systems cannot be mounted")
    (home / PID_FILE).write_text(str(process.pid))


def wait_until_ready(host: Namespace) -> None:
    """Wait until the host's daemon responds. Raises: LabError with the end of its log."""
    probe = (*enter(host), "timeout", str(START_TIMEOUT_S), "docker", "version")
    for _ in polls(START_TIMEOUT_S, POLL_S):
        if subprocess.run(probe, capture_output=True, env=environment(os.environ), check=False).returncode == 0:
            return
        if EXITED in _log(host):
            raise _start_error(host, "the daemon has exited")
    raise _start_error(host, f"the daemon did not respond within {START_TIMEOUT_S:.0f} s")


def enter(target: Namespace) -> tuple[str, ...]:
    """Return the prefix that runs a command on a host, in its project. Raises: LabError if the host is not running."""
    file = kernel.directory(target.lab, target.host) / PID_FILE
    pid = int(file.read_text()) if file.exists() else 0
    if pid not in kernel.processes([Namespace(target.lab, target.host)]):
        raise LabError(f"host {target.host} is not running; start it with 'weave lab boot {target.host}'")
    namespaces = (f"--net={target.path}", f"--pid=/proc/{pid}/ns/pid_for_children", "--mount", "--uts", "--ipc")
    directory = project_of(target.lab) or "/"
    return ("nsenter", f"--target={pid}", *namespaces, "--", "env", f"--chdir={directory}", f"PWD={directory}")


def environment(inherited: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which `docker` and `weave` use the default paths, which are private on a host."""
    kept = {name: value for name, value in inherited.items() if not name.startswith(MACHINE_VARIABLES)}
    return kept | {"DOCKER_HOST": DOCKER_ADDRESS, "DOCKER_CONFIG": CLIENT_CONFIG}


def load_images(hosts: Sequence[Namespace], sources: Sequence[str]) -> None:
    """Load each source on all hosts: an archive, or else an image of this machine's Docker. Raises: LabError."""
    exported = kernel.disk(hosts[0].lab) / f".image-{os.getpid()}"
    for number, source in enumerate(sources, start=1):
        print(f"[{number}/{len(sources)}] {source}", flush=True)
        try:
            archive = Path(source) if os.path.isfile(source) else _export(source, exported)
            for host in hosts:
                print(f"  loading {archive.stat().st_size / 1e6:.0f} MB on {host.host}", flush=True)
                _load(host, archive, source)
        finally:
            exported.unlink(missing_ok=True)


def _export(image: str, archive: Path) -> Path:
    try:
        kernel.run_tool(("docker", "save", f"--output={archive}", "--", image))
    except LabError as error:
        raise LabError(
            f"{image} is neither a file nor an image of this machine's Docker; pull or build it first\n{error}"
        ) from error
    return archive


def _load(host: Namespace, archive: Path, source: str) -> None:
    args, env = (*enter(host), "docker", "load"), environment(os.environ)
    with archive.open("rb") as file:
        result = subprocess.run(args, stdin=file, capture_output=True, text=True, env=env, check=False)
    if result.returncode:
        raise LabError(f"'docker load' of {source} failed on {host.host}: {result.stderr.strip()}")


def _log(host: Namespace) -> str:
    return (kernel.directory(host.lab, host.host) / LOG_FILE).read_text(errors="replace")


def _start_error(host: Namespace, reason: str) -> LabError:
    lines = _log(host).splitlines()[-LOG_LINES:]
    return LabError("\n  ".join((f"Docker cannot start on {host.host}: {reason}. Its log ends with:", *lines)))
