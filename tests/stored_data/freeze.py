"""Freezes what a release stores: `python -m tests.stored_data.freeze VERSION COMMIT`, as root, with Docker and systemd.

Run it once for each release, add the release to `releases.COMMITS`, and commit the two new files in `samples/`. Never
freeze a release again to make a test pass. If a release stores something new, first add a step that creates it.

Real agents of the release form this network, using only that release's commands:

    host1   the founder: a container, an exposed address, DNS records, an export, Compose's `web` and `cache`
    host2   joined host1: a container, a sandbox attached through CNI, a policy, an import, Compose's `db`
    host3   joined host1, and was then separated from the others with `weave forget`
    host4   joined host1, and was revoked; its files are not kept

The archive has the files of the first three, and what their commands printed last. `summary.py` reduces that output to
the JSON file beside the archive. All passwords, tokens and keys in a sample are throwaway test values.
"""

import argparse
import json
import lzma
import tarfile
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.docker.systemd_host import eventually
from tests.stored_data.hosts import Host, Switch, install_release
from tests.stored_data.releases import has
from tests.stored_data.sample import PASSWORD, PROJECT, RECORDING, SAMPLES, write_summary
from tests.support.busybox import IMAGE

OPTIONS = "--ipalloc-range 10.40.0.0/16 --mtu 1300"
"""Not the defaults, so that a host that loses its options is noticed."""
DUAL_STACK_OPTIONS = "--ipalloc-range 10.40.0.0/16,fd00:40::/64 --mtu 1300"
NO_DOCKER = "--proxy=false --plugin=false --docker-api="
POLICY = """\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-front}
spec:
  podSelector: {matchLabels: {app: back}}
  ingress: [{from: [{podSelector: {matchLabels: {app: front}}}], ports: [{port: 80}]}]
"""
COMPOSE_FILE = f"""\
x-idle: &idle {{image: "{IMAGE}", command: [sleep, "100000"], stop_signal: SIGKILL}}
services:
  web: {{<<: *idle}}
  cache: {{<<: *idle, volumes: ["cached:/data"]}}
  db: {{<<: *idle, volumes: ["orders:/data"]}}
volumes: {{cached: {{}}, orders: {{}}}}
"""
CNI_NETWORK = {
    "cniVersion": "1.0.0",
    "name": "weave",
    "type": "weave-net",
    "ipam": {"routes": [{"dst": "192.0.2.0/24"}]},
    "runtimeConfig": {"bandwidth": {"egressRate": 8_000_000, "egressBurst": 640_000}},
}
STORED = ("etc/cni", "etc/default/weave", "etc/weave", "var/lib/weave", "var/lib/weave-compose", PROJECT, RECORDING)
SETTLE_S = 8
"""Long enough for gossip, health checks and the agent's polling of project files."""
DISCONNECT_S = 75
"""Long enough for hosts to give up a silent link."""


def main() -> None:
    """Write the sample of one release."""
    parser = argparse.ArgumentParser(description="Freeze what a release stores.")
    parser.add_argument("version")
    parser.add_argument("commit")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="weave-", dir="/tmp") as name:
        install_release(args.commit, Path(name, "release"))
        with _network(Path(name), 4 if has(args.version, "lock") else 3) as (switch, hosts):
            assert args.version in hosts[0].do("weave", "version").stdout, "that commit has another version"
            _populate(args.version, hosts)
            for host in hosts[:3]:
                _save_output(args.version, host)
            _stop_agents(switch, hosts[:3])
            _write_archive(args.version, hosts[:3])
    write_summary(args.version)


@contextmanager
def _network(directory: Path, count: int) -> Iterator[tuple[Switch, list[Host]]]:
    with ExitStack() as stack:
        switch = Switch("switch")
        switch.boot()
        stack.callback(switch.power_off)
        hosts = [Host(directory, number + 1, directory / "release") for number in range(count)]
        for host in hosts:
            stack.callback(host.crash)
            host.boot()
            host.plug_into(switch)
        yield switch, hosts


def _populate(version: str, hosts: Sequence[Host]) -> None:
    host1, host2, host3 = hosts[:3]
    _launch(version, hosts)
    _add_containers(host1, host2)
    if has(version, "CNI"):
        _add_sandbox(host2)
    host3.shell("weave expose -h separated.weave.local")
    if has(version, "compose-override"):
        _place_project(version, host1, host2)
    if has(version, "lock"):
        host1.shell("weave lock; weave invite --reusable --expires 30d")
        time.sleep(SETTLE_S)
        host1.shell("weave revoke host4")
        hosts[3].crash()
    _separate(version, host3, host1)


def _launch(version: str, hosts: Sequence[Host]) -> None:
    """Start an encrypted network under systemd, in the way that the release's manual recommends."""
    founder, token = hosts[0], ""
    for host in hosts[:2]:
        host.start_docker()
    for host in hosts:
        options = DUAL_STACK_OPTIONS if has(version, "IPv6") else OPTIONS
        options += "" if host in hosts[:2] else f" {NO_DOCKER}"
        options += f" --record /{RECORDING}" if host is founder else ""
        peer = "" if host is founder else founder.address
        if not has(version, "saved launch"):
            defaults = f'WEAVE_ARGS="{options} {peer}"\nWEAVE_PASSWORD={PASSWORD}\n'
            host.shell("umask 077; cat >/etc/default/weave; systemctl enable --now weave", defaults)
        elif not has(version, "join token"):
            host.shell(f"weave launch {options} --password {PASSWORD} {peer}")
        elif host is founder:
            token = host.shell(f"weave launch {options} --secure").partition("--join ")[2].split()[0]
        else:
            host.shell(f"weave launch {options} --join {token}")
        host.shell("weave prime")
    eventually(lambda: _connections(founder) == len(hosts) - 1)


def _add_containers(host1: Host, host2: Host) -> None:
    for host, name in ((host1, "front"), (host2, "back")):
        options = f"--name {name} --hostname {name}.weave.local --label app={name} --stop-signal SIGKILL"
        host.shell(f"docker run -d {options} {IMAGE} httpd -f -h /www; weave attach {name}")
    host1.shell("weave attach ip:10.99.0.7/24 front")
    host1.shell("weave expose -h gateway.weave.local")
    host1.shell("weave dns-add front -h alias.weave.local; weave dns-add 192.0.2.9 -h printer.weave.local")
    host1.shell("weave service export site 8080 --to front:80")
    host2.shell("weave service import ledger 192.0.2.10:5432 --check none")
    host2.shell("weave policy apply -", POLICY)


def _add_sandbox(host: Host) -> None:
    """Attach a network namespace as a container runtime would, with a route and a bandwidth limit."""
    host.shell("WEAVE_CNI_PLUGIN_DIR=/run/cni-bin weave setup-cni; ip netns add sandbox")
    variables = "CNI_COMMAND=ADD CNI_CONTAINERID=sandbox CNI_IFNAME=eth0 CNI_NETNS=/run/netns/sandbox"
    host.shell(f"{variables} CNI_PATH=/run/cni-bin /run/cni-bin/weave-net", json.dumps(CNI_NETWORK))
    host.shell("weave dns-add sandbox -h sandbox.weave.local")


def _place_project(version: str, host1: Host, host2: Host) -> None:
    """Run `db` on host2, and the other services on host1."""
    for host, elsewhere in ((host2, ("web", "cache")), (host1, ("db",))):
        host.shell(f"mkdir /{PROJECT}; cat >/{PROJECT}/compose.yaml", COMPOSE_FILE)
        if has(version, "compose-up"):
            host.shell(f"cd /{PROJECT}; weave compose-up host1=web,cache host2=db")
        else:
            script = f"""cd /{PROJECT}; cat >local.yaml
                docker compose -f compose.yaml config | weave compose-override >weave.yaml
                echo COMPOSE_FILE=compose.yaml:weave.yaml:local.yaml >>.env
                docker compose up -d"""
            host.shell(script, "services:\n" + "".join(f"  {service}: {{scale: 0}}\n" for service in elsewhere))


def _separate(version: str, host: Host, target: Host) -> None:
    """Forget the host's only target, and close its connections."""
    host.shell(f"weave forget {target.address}")
    time.sleep(SETTLE_S)
    if has(version, "restart completes a separation"):
        host.shell("systemctl restart weave")
    else:
        if not has(version, "saved launch"):
            host.shell(f"sed -i 's/{target.address}/--resume/' /etc/default/weave")
        host.shell("ip link set eth0 down")
        time.sleep(DISCONNECT_S)
        host.shell("ip link set eth0 up")
    time.sleep(2 * SETTLE_S)
    assert _connections(host) == 0, "the release has not separated the hosts"


def _connections(host: Host) -> int:
    return host.run("weave", "status", "connections").count("established")


def _save_output(version: str, host: Host) -> None:
    """Save what the release prints about its state, and the time at which its history has that state."""
    commands = {
        "time": "date +%s",
        "report.json": "weave report",
        "status.txt": "weave status",
        "ps.json": "weave ps --json",
        "policies.json": "weave policy ls --json",
        "services.json": "weave service ls --json",
    }
    if has(version, "lock"):
        commands["invitations.txt"] = "weave invite --list"
    if has(version, "compose-up"):
        commands["projects.json"] = "weave ls --projects --json"
    if has(version, "claims"):
        commands["claims.json"] = "busybox wget -qO- http://127.0.0.1:6784/projects/data"
    (host.disk / "output").mkdir()
    for name, command in commands.items():
        (host.disk / "output" / name).write_text(host.shell(command) + "\n")


def _stop_agents(switch: Switch, hosts: Sequence[Host]) -> None:
    """Let the agents close their files, without seeing each other go. `weave stop` would delete /etc/weave/launch."""
    switch("ip", "link", "set", "lan", "down")
    for host in hosts:
        host.shell(f"kill {host.agent()}")
    eventually(lambda: all(host.agent() == "0" for host in hosts))


def _write_archive(version: str, hosts: Sequence[Host]) -> None:
    def without_programs(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        # Each agent installs the shim again.
        return None if entry.name.endswith("/shim") else entry

    with tarfile.open(SAMPLES / f"{version}.tar.xz", "w:xz", preset=9 | lzma.PRESET_EXTREME) as archive:
        for host in hosts:
            for path in (*STORED, "output"):
                if (host.disk / path).exists():
                    archive.add(host.disk / path, f"{host.name}/{path}", filter=without_programs)


if __name__ == "__main__":
    main()
