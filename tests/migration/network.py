"""A network of the real Weave Net with running containers, and what must hold for it throughout a migration.

`WEAVE_NET_DIR` names a directory with Weave Net's script `weave`, and `images.tar`: the output of `docker save` for the
script's images `weave`, `weaveexec` and `weavedb`.
"""

import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.migration.hosts import NamespaceHost as Host
from tests.support.timeouts import BOOT_TIMEOUT_S
from tests.support.waiting import eventually

WEAVE_NET = Path(os.environ.get("WEAVE_NET_DIR") or "/nonexistent")
NEEDS_WEAVE_NET = pytest.mark.skipif(
    not (WEAVE_NET / "images.tar").exists(),
    reason="WEAVE_NET_DIR names no directory with Weave Net's script and images",
)
SCRIPT = "/usr/local/sbin/weave"
"""Weave Net's script shadows our command on PATH, as it does for users, until `weave import` renames it."""
PASSWORD = "the password of Weave Net"
PROXY = "docker -H unix:///var/run/weave/weave.sock"
DOCKER_BRIDGE = "172.17.0.1"
IMAGE = """
cd "$(mktemp -d)"; mkdir bin; cp /bin/busybox bin/
for program in ip nslookup ping sh sleep; do ln -s busybox bin/$program; done
tar -c . | docker import -c 'CMD ["sleep", "99999"]' - small
"""
OLD_UNIT = """\
[Unit]
Requires=docker.service
After=docker.service
[Service]
Environment=CHECKPOINT_DISABLE=1 "WEAVE_PASSWORD={password}" {environment}
ExecStartPre={script} launch --no-restart {arguments}
ExecStart=/usr/bin/docker attach weave
ExecStop={script} stop
TimeoutStartSec=900
[Install]
WantedBy=multi-user.target
"""
"""The unit that Weave Net's manual recommends."""


def on_all(hosts: Iterable[Host], action: Callable[[Host], object]) -> list:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, hosts))


def add_unit(host: Host, name: str, service: str) -> None:
    """Install a unit with these lines in its section `Service`."""
    unit = f"[Service]\n{service}\n[Install]\nWantedBy=multi-user.target\n"
    host.run(f"cat >/etc/systemd/system/{name}.service <<'END'\n{unit}END\nsystemctl daemon-reload")


def drop_input(host: Host) -> None:
    """Drop all input except that of the overlay's ports, as ufw does, from now on and after each boot."""
    accepted = ("-i lo", "-m conntrack --ctstate ESTABLISHED", "-p tcp --dport 6783", "-p udp --dport 6783:6784")
    commands = (*(f"-I INPUT {match} -j ACCEPT" for match in accepted), "-P INPUT DROP")
    add_unit(
        host, "firewall", "Type=oneshot\n" + "\n".join(f"ExecStart=iptables-legacy -w {rule}" for rule in commands)
    )
    host.run("systemctl enable --now firewall")


class Network:
    """Hosts, and the containers that the test has started on them."""

    def __init__(self, hosts: Sequence[Host], weave: str, timeout_s: float = BOOT_TIMEOUT_S) -> None:
        """`weave` is the path of our command."""
        self.hosts, self.weave, self.timeout_s = hosts, weave, timeout_s
        self.containers: dict[str, tuple[Host, str]] = {}
        """By name: host, and the interface's index and MAC address with its CIDRs."""

    def launch_weave_net(self, environment: str = "", arguments: str = "") -> None:
        """Launch it with a password. The last host has a unit for it; the others rely on Docker's restart policy."""

        def launch(host: Host) -> None:
            host.upload(WEAVE_NET / "weave", SCRIPT)
            host.upload(WEAVE_NET / "images.tar", "/var/lib/images.tar")
            host.run(f"chmod +x {SCRIPT}; docker load -i /var/lib/images.tar; rm /var/lib/images.tar; {IMAGE}")
            peer = "" if host is self.hosts[0] else self.hosts[0].address
            options = f"--ipalloc-init consensus={len(self.hosts)} {arguments} {peer}"
            if host is self.hosts[-1]:
                unit = OLD_UNIT.format(password=PASSWORD, environment=environment, script=SCRIPT, arguments=options)
                host.run(f"cat >/etc/systemd/system/weave.service <<'END'\n{unit}END\nsystemctl enable --now weave")
            else:
                host.run(f"CHECKPOINT_DISABLE=1 {environment} {SCRIPT} launch --password '{PASSWORD}' {options}")

        on_all(self.hosts, launch)
        others = len(self.hosts) - 1
        connections = rf"\({others} established" if others else "Connections: 0"
        for host in self.hosts:
            self.wait_for(host, "curl -s 127.0.0.1:6784/status", connections)

    def start(self, host: Host, name: str, options: str = "", *, docker: str = PROXY) -> None:
        host.run(f"{docker} run -d --init=false --stop-timeout 0 --name {name} {options} small")
        self.remember(host, name)

    def remember(self, host: Host, name: str) -> None:
        self.containers[name] = (host, self.interface(host, name))

    def forget(self, host: Host) -> list[str]:
        """Forget the containers of a host, and return their names."""
        names = [name for name, (owner, _) in self.containers.items() if owner is host]
        self.containers = {name: item for name, item in self.containers.items() if name not in names}
        return names

    def interface(self, host: Host, name: str) -> str:
        (link,) = [item for item in json.loads(host.run(f"{self.enter(name)} ip -j addr")) if "ethwe" in item["ifname"]]
        cidrs = [f"{item['local']}/{item['prefixlen']}" for item in link["addr_info"] if item["family"] == "inet"]
        return " ".join((f"{link['ifindex']}/{link['address']}", *cidrs))

    def address(self, name: str) -> str:
        return self.containers[name][1].split()[1].partition("/")[0]

    def enter(self, name: str) -> str:
        return f"nsenter -n -t $(docker inspect -f '{{{{.State.Pid}}}}' {name})"

    def migrate(self, host: Host, flags: str = "") -> str:
        """Run `weave import`, in a shell that uses the proxy."""
        proxy = "DOCKER_HOST=unix:///var/run/weave/weave.sock ORIG_DOCKER_HOST="
        return host.run(f"{proxy} {self.weave} import {flags} 2>&1")

    def check_addresses(self) -> None:
        """No container has a new interface or other addresses, and no address is used twice."""
        now = on_all(self.containers, lambda name: self.interface(self.containers[name][0], name))
        assert dict(zip(self.containers, now, strict=True)) == {name: was for name, (_, was) in self.containers.items()}
        addresses = [self.address(name) for name in self.containers]
        assert len(set(addresses)) == len(addresses), self.containers

    def check_reachable(self, source: str, targets: Iterable[str]) -> None:
        """The source resolves each target's name to its address, with its own resolver, and reaches it."""
        for name in targets:
            script = f"docker exec {source} ping -c1 -W2 {name}.weave.local"
            self.wait_for(self.containers[source][0], script, f"bytes from {self.address(name)}:")

    def wait_for_flushes(self, count: int) -> None:
        """Wait until the gateway has accepted `count` of the connections that make Weave Net flush its flows."""
        script = "docker logs weave-gateway 2>&1 | grep -c '127.0.0.1.*connection added'"
        eventually(lambda: int(self.hosts[0].try_run(script).stdout) >= count, script, timeout_s=self.timeout_s)

    def wait_for(self, host: Host, script: str, pattern: str) -> None:
        try:
            eventually(lambda: re.search(pattern, host.try_run(script).stdout), pattern, timeout_s=self.timeout_s)
        except AssertionError as error:
            details = host.try_run(f"exec 2>&1; {script}; docker ps -a; curl -s 127.0.0.1:6784/status/connections")
            raise AssertionError(f"{host.name}: {script}: {error}\n{details.stdout}") from None

    @contextmanager
    def watched_names(self, names: Sequence[str]) -> Iterator[None]:
        """Let each host query these names continuously. None may get NXDOMAIN."""
        queries = " ".join(f"{name}.weave.local" for name in names)
        loop = f"until [ -e /run/watched ]; do dig +time=1 +tries=1 @{DOCKER_BRIDGE} {queries}; sleep 0.1; done"
        on_all(self.hosts, lambda host: host.run(f"setsid -f sh -c '{loop}' >/run/answers 2>&1"))
        yield
        for host in self.hosts:
            statuses = re.findall(r"status: (\w+)", host.run("touch /run/watched; cat /run/answers"))
            assert set(statuses) == {"NOERROR"}, f"{host.name}: {statuses.count('NXDOMAIN')} of {len(statuses)}"

    @contextmanager
    def probed(self, names: Sequence[str], interval_s: float = 0.1) -> Iterator[dict[tuple[str, str], dict]]:
        """Probe between all pairs of these containers. Afterwards the result has each pair's longest pauses."""
        result: dict[tuple[str, str], dict] = {}
        for name in names:
            host = self.containers[name][0]
            others = [f"{other}={self.address(other)}" for other in names if other != name]
            host.upload(Path(__file__).with_name("probe.py"), "/run/probe.py")
            probe = f"python3 /run/probe.py /run/{name} {interval_s} {DOCKER_BRIDGE} {' '.join(others)}"
            host.run(f"rm -f /run/{name} /run/{name}.*; setsid -f {self.enter(name)} {probe} >/run/{name}.log 2>&1")
        for name in names:
            self.wait_for(self.containers[name][0], f"cat /run/{name}.ready /run/{name}.log", r"^\d+$")
        yield result
        for name in names:
            self.check_reachable(name, [other for other in names if other != name][-1:])
        on_all(names, lambda name: self.containers[name][0].run(f"kill $(cat /run/{name}.ready)"))
        for name in names:
            self.wait_for(self.containers[name][0], f"cat /run/{name}", "}")
            summary = json.loads(self.containers[name][0].run(f"cat /run/{name}"))
            result.update(((name, target), entry) for target, entry in summary.items())
        on_all(names, lambda name: self.containers[name][0].run(f"kill $(cat /run/{name}.ready)"))
        faults = {pair: entry["faults"] for pair, entry in result.items() if entry["faults"]}
        assert not faults, faults
