"""Benchmarks `weave compose-up --send-to` between two hosts with real SSH: its downtime, and its memory.

python -m bench.compose_transfer

The downtime is the time from the exit of the old container to the start of the new one, as Docker reports them. The
baseline stops the container, runs `tar | ssh tar` as root, syncs, and starts the service with Compose.

The downtime in `docs/reference/figures.md` is the median of three rounds. The largest process took 52 MB for 2 GB.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from pathlib import Path

from bench.size import sized
from tests.support import debian_root
from tests.support.busybox import IMAGE, busybox_image
from tests.support.machine import Machine
from tests.support.namespace_machine import ClusterMachine, eventually

DOWNTIME_MB, MEMORY_MB, FILE_MB = sized(1000, smallest=10), sized(2000, smallest=20), 10
ROUNDS = sized(3, smallest=1)
ADDRESSES = ("198.18.9.1", "198.18.9.2")
DATABASE = {
    "image": IMAGE,
    "command": ["sleep", "100000"],
    "stop_signal": "SIGKILL",
    "volumes": ["data:/data"],
}
VOLUME = "/var/lib/docker/volumes/shop_data/_data"
SET_UP = """mkdir -p /var/lib/shop /run/sshd; printf %s "$1" >/var/lib/shop/compose.yaml
ln -sf "$2" "$3" /usr/local/bin/
printf '%s\\n' "IdentityFile $4" 'UserKnownHostsFile /run/known_hosts' >/etc/ssh/ssh_config
echo StrictHostKeyChecking accept-new >>/etc/ssh/ssh_config
/usr/sbin/sshd -f /dev/null -h "$4" -o "AuthorizedKeysFile $4.pub" -o 'StrictModes no' -E /run/sshd.log"""
MEASURING_WEAVE = f"""#!{sys.executable}
import resource, subprocess, sys
status = subprocess.call((sys.executable, "-P", "-m", "adapters.command.cli", *sys.argv[1:]))
with open("/run/peak-kib", "w") as file:
    print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss, file=file)
sys.exit(status)
"""
"""Records the peak memory of the largest process among the command and all that it starts."""
START_OVER = """docker ps -aq | xargs -r docker rm -f; docker volume rm -f shop_data; docker network prune -f
rm -f .env weave.yaml compose.override.yml /var/lib/weave-compose/shop.yaml"""
BASELINE = f"""docker stop shop-db-1
tar -cC {VOLUME} . | ssh {ADDRESSES[1]} 'tar -xC {VOLUME} && sync -f {VOLUME} &&
    cd /var/lib/shop && docker-compose up -d'"""


def transfer_figures() -> dict[str, float]:
    """Return both downtimes, and the peak memory."""
    with _hosts() as (source, target):
        ours, baseline = [], []
        for _ in range(ROUNDS):
            baseline.append(_downtime_s(source, target, DOWNTIME_MB, is_baseline=True))
            ours.append(_downtime_s(source, target, DOWNTIME_MB, is_baseline=False))
        _downtime_s(source, target, MEMORY_MB, is_baseline=False)
        peak_kib = max(int(host("cat", "/run/peak-kib")) for host in (source, target))
    return {
        "transfer_downtime_s": statistics.median(ours),
        "transfer_baseline_s": statistics.median(baseline),
        "transfer_memory_mb": peak_kib * 1024 / 1e6,
    }


def transfer_line(figures: dict[str, float]) -> str:
    """Format the result."""
    ours_s, baseline_s = figures["transfer_downtime_s"], figures["transfer_baseline_s"]
    return (
        f"compose-up --send-to: down for {ours_s:.1f} s with {DOWNTIME_MB} MB, {ours_s / baseline_s:.2f}× the "
        f"{baseline_s:.1f} s of 'tar | ssh tar' (target ≤ 3); largest process {figures['transfer_memory_mb']:.0f} MB "
        f"with {MEMORY_MB} MB (target < 100)"
    )


@contextmanager
def _hosts() -> Iterator[tuple[Machine, Machine]]:
    project = json.dumps({"services": {"db": DATABASE}, "volumes": {"data": {}}})
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        key, weave = directory / "key", directory / "weave"
        subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key), check=True)
        weave.write_text(MEASURING_WEAVE)
        weave.chmod(0o755)
        source, target = pair = [_boot(directory / name, stack) for name in ("source", "target")]
        link = f"ip link add eth0 netns {source.pid} type veth peer name eth0 netns {target.pid}"
        subprocess.run(link.split(), check=True)
        for host, own, other in zip(pair, ADDRESSES, reversed(ADDRESSES), strict=True):
            host("sh", "-ec", f"ip addr add {own}/30 dev eth0; ip link set eth0 up")
            host("weave", "launch", f"--name=7e:00:00:00:00:0{own[-1]}", other)
            host("sh", "-ec", SET_UP, "sh", project, str(weave), str(debian_root.compose()), str(key))
            stack.callback(_run, host, START_OVER)
        eventually(lambda: "established" in source("weave", "status", "connections"), "the connection")
        yield source, target


def _boot(directory: Path, stack: ExitStack) -> Machine:
    """Start a host whose Docker stores its volumes on the real disk."""
    host = ClusterMachine(directory, directory.name, str(Path(sys.executable).parent))
    stack.callback(host.die)
    (directory / "disk").mkdir()
    host("mount", "--bind", str(directory / "disk"), "/var/lib")
    host.start("dockerd", "dockerd")
    eventually(lambda: host.succeeds("docker", "version"), "Docker")
    host("docker", "import", "-", IMAGE, data=busybox_image())
    return host


def _downtime_s(source: Machine, target: Machine, size_mb: int, *, is_baseline: bool) -> float:
    for host in (target, source):
        _run(host, START_OVER)
    _run(source, f"weave compose-up {source.name} {target.name}=")
    _run(source, f"for n in $(seq {size_mb // FILE_MB}); do head -c {FILE_MB}MB /dev/urandom >{VOLUME}/$n; done; sync")
    since_s = time.time()
    if is_baseline:
        _run(target, "docker volume create shop_data")
        _run(source, BASELINE)
    else:
        _run(source, f"weave compose-up --send-to {ADDRESSES[1]}:/var/lib/shop {source.name}= {target.name}")
    assert int(_run(target, f"cat {VOLUME}/* | wc -c")) == size_mb * 10**6
    exits = f"docker events --since {since_s} --until {time.time()} -f container=shop-db-1 -f event=die"
    stopped_s = int(_run(source, exits + " --format '{{.TimeNano}}'")) / 1e9
    started = _run(target, "docker inspect --format '{{.State.StartedAt}}' shop-db-1")
    return datetime.fromisoformat(started).timestamp() - stopped_s


def _run(host: Machine, script: str) -> str:
    return host("sh", "-ec", f"PATH=/usr/local/bin:$PATH; cd /var/lib/shop; {script}")


if __name__ == "__main__":
    print(transfer_line(transfer_figures()))
