"""Sets up the networks that `make bench` compares. Each connects two containers on different hosts.

    native      no overlay: a bridge on each host, and a veth pair between the bridges
    vxlan       plain kernel VXLAN with a static forwarding table, as in flannel
    ours        weavenet's kernel datapath, between two adjacent hosts
    two hops    the same, relayed by a third host
    router      its peer: plain VXLAN through a third host, which routes between two VXLAN devices
    sleeve      weavenet's userspace datapath, over UDP
    stream      weavenet's userspace datapath, over TCP

The last two also have an encrypted variant, with the prefix `sealed`. Hosts and containers are network namespaces, and
the weavenet hosts run real agents.
"""

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab

PREFIX = f"wnb{os.getpid()}-"
MTU = 1376
UNDERLAY_MTU = 1500
VNI = 42
PASSWORD = "bench-wfvAwt7sj"
LABS = {
    "ours": ("A", "B", "C"),
    "sleeve": ("A", "B"),
    "sealed sleeve": ("A", "B"),
    "stream": ("A", "B"),
    "sealed stream": ("A", "B"),
}
"""The hosts of each lab, which are connected in a line. A lab is named after its network."""
LAUNCH: dict[str, tuple[str, ...]] = {
    "ours": (),
    "sleeve": ("--no-fastdp",),
    "sealed sleeve": ("--no-fastdp", "--password", PASSWORD),
    "stream": ("--no-fastdp",),
    "sealed stream": ("--no-fastdp", "--password", PASSWORD),
}
"""The launch options of each lab's agents."""
IN_USER_SPACE = {"sleeve": "sleeve", "sealed sleeve": "sleeve", "stream": "stream", "sealed stream": "stream"}
"""The networks that use the userspace datapath, and the transport of each."""
NO_UDP = (
    "nft add table ip bench",
    "nft 'add chain ip bench in { type filter hook input priority 0; }'",
    "nft add rule ip bench in meta l4proto udp drop",
)
"""Commands that block UDP on a host, which leaves the TCP stream as the only transport."""
READY_S = 30.0
"""How long to wait for the expected transport to be established."""


@dataclass(frozen=True, slots=True)
class Network:
    """The two containers between which a network is measured."""

    name: str
    """The name of the network that connects them."""
    source: str
    """The path of the sender's network namespace."""
    target: str
    """The path of the receiver's network namespace."""
    address: str
    """The receiver's IP address."""
    cables: tuple[tuple[str, str], ...]
    """The ends of the underlay links on the path, each as a host's namespace name and a device name."""
    workers: tuple[int, ...] = ()
    """The PIDs of the forwarding processes at both ends; empty for a kernel datapath."""

    @property
    def hosts(self) -> tuple[str, ...]:
        """The namespace names of the hosts on the path."""
        return tuple(dict.fromkeys(host for host, _ in self.cables))


def sh(*args: str) -> str:
    """Run a command and return its standard output. Raises: RuntimeError with its error output."""
    done = subprocess.run(args, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(args)}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


@contextmanager
def networks() -> Iterator[tuple[tuple[Network, ...], Lab]]:
    """Create all networks, and always remove them afterwards. Yield them with the lab of the network `ours`."""
    try:
        with ExitStack() as stack:
            labs = {name: stack.enter_context(_lab(name)) for name in LABS}
            paths = [
                _native(),
                vxlan_network(),
                network_of(labs["ours"], "ours", "B"),
                network_of(labs["ours"], "two hops", "C"),
                routed_vxlan_network(),
            ]
            paths += [userspace_network(labs[name], name) for name in IN_USER_SPACE]
            yield tuple(paths), labs["ours"]
    finally:
        remove_hosts()


def remove_hosts() -> None:
    """Remove the hosts and containers that `pair` has created."""
    for entry in sorted(os.listdir("/run/netns")):
        if entry.startswith(PREFIX):
            sh("ip", "netns", "del", entry)


def _lab(name: str) -> Lab:
    return lab_of(name, LABS[name], LAUNCH[name])


def lab_of(name: str, hosts: tuple[str, ...], launch: tuple[str, ...]) -> Lab:
    """Return a lab of hosts in a line, each with one container that has the host's name in lowercase."""
    lines = [f'[lab]\nname = "bench-{name.replace(" ", "-")}"\nlaunch = {json.dumps(launch)}']
    setup = json.dumps(NO_UDP if IN_USER_SPACE.get(name) == "stream" else ())
    lines += [f'[[host]]\nname = "{host}"\nsetup = {setup}' for host in hosts]
    lines += [f'[[link]]\na = "{one}"\nb = "{other}"' for one, other in pairwise(hosts)]
    lines += [f'[[container]]\nhost = "{host}"\nname = "{host.lower()}"\nattach = true' for host in hosts]
    text = "\n".join(lines)
    return Lab(parse(text), text=text, say=lambda line: print(f"  {line}", flush=True))


def _native() -> Network:
    hosts = pair("n")
    for host in hosts:
        sh("ip", "-n", host, "link", "set", "up0", "master", "br0")
    return between("native", "n", hosts)


def vxlan_network() -> Network:
    """Create two hosts that are joined by plain VXLAN in a bridge. `remove_hosts` removes them."""
    hosts = pair("v")
    for index, host in enumerate(hosts):
        sh("ip", "-n", host, "addr", "add", f"198.19.0.{index + 1}/24", "dev", "up0")
        args = f"type vxlan id {VNI} dstport 4789 local 198.19.0.{index + 1} nolearning"
        sh("ip", "-n", host, "link", "add", "vx0", "mtu", str(MTU), *args.split())
        sh("ip", "-n", host, "link", "set", "vx0", "master", "br0", "up")
    for index, host in enumerate(hosts):
        other = 1 - index
        for mac in ("00:00:00:00:00:00", _mac("v", other)):
            sh("bridge", "-n", host, "fdb", "append", mac, "dev", "vx0", "dst", f"198.19.0.{other + 1}")
    return between("vxlan", "v", hosts)


def routed_vxlan_network() -> Network:
    """Create two hosts with plain VXLAN in different subnets, and a router that has a VXLAN device for each."""
    hosts, router = pair("r"), f"{PREFIX}r"
    sh("ip", "netns", "add", router)
    sh("ip", "netns", "exec", router, "sysctl", "-qw", "net.ipv4.ip_forward=1")
    sh("ip", "-n", hosts[0], "link", "del", "up0")
    for index, host in enumerate(hosts):
        under, subnet = f"198.19.{2 + index}", f"10.99.{index}"
        sh("ip", "-n", host, *f"link add up0 mtu {UNDERLAY_MTU} type veth peer up{index} netns {router}".split())
        for name, number, own, remote in ((host, 0, 1, 2), (router, index, 2, 1)):
            tunnel = f"id {VNI + index} dstport 4789 local {under}.{own} remote {under}.{remote} nolearning"
            _ip(name, f"addr add {under}.{own}/24 dev up{number}", f"link set up{number} up")
            _ip(name, f"link add vx{number} mtu {MTU} up type vxlan {tunnel}")
        _ip(host, "link set vx0 master br0")
        _ip(router, f"addr add {subnet}.254/24 dev vx{index}")
        _ip(f"{host}c", "addr flush eth0", f"addr add {subnet}.1/24 dev eth0", f"route add default via {subnet}.254")
    cables = ((hosts[0], "up0"), (router, "up0"), (router, "up1"), (hosts[1], "up0"))
    return replace(between("router", "r", hosts), address="10.99.1.1", cables=cables)


def _ip(namespace: str, *commands: str) -> None:
    for command in commands:
        sh("ip", "-n", namespace, *command.split())


def pair(kind: str) -> tuple[str, str]:
    """Create two hosts, each with a bridge and a container, and a veth pair between them."""
    names = (f"{PREFIX}{kind}0", f"{PREFIX}{kind}1")
    for index, host in enumerate(names):
        container = f"{host}c"
        sh("ip", "netns", "add", host)
        sh("ip", "netns", "add", container)
        sh("ip", "-n", host, "link", "add", "br0", "mtu", str(MTU), "type", "bridge", "mcast_snooping", "0")
        args = f"link add c0 mtu {MTU} type veth peer name eth0 mtu {MTU} address {_mac(kind, index)} netns {container}"
        sh("ip", "-n", host, *args.split())
        sh("ip", "-n", host, "link", "set", "c0", "master", "br0", "up")
        sh("ip", "-n", host, "link", "set", "br0", "up")
        sh("ip", "-n", container, "addr", "add", f"10.99.0.{index + 1}/24", "dev", "eth0")
        sh("ip", "-n", container, "link", "set", "eth0", "up")
    sh(
        "ip",
        "-n",
        names[0],
        "link",
        "add",
        "up0",
        "mtu",
        str(UNDERLAY_MTU),
        *f"type veth peer up0 netns {names[1]}".split(),
    )
    for host in names:
        sh("ip", "-n", host, "link", "set", "up0", "mtu", str(UNDERLAY_MTU), "up")
    return names


def between(name: str, kind: str, hosts: tuple[str, str]) -> Network:
    """Return the network between the containers of a pair of hosts."""
    return Network(
        name, f"/run/netns/{hosts[0]}c", f"/run/netns/{hosts[1]}c", "10.99.0.2", tuple((host, "up0") for host in hosts)
    )


def network_of(lab: Lab, name: str, host: str) -> Network:
    """Return the network between the containers of host A and `host`."""
    container = host.lower()
    source, target = lab.namespace("A", "a"), lab.namespace(host, container)
    shown = lab.run(f"{host}.{container}", "ip", "-4", "-o", "addr", "show", "dev", "ethwe").stdout
    address = shown.split("inet ")[1].split("/")[0]
    ends = ((link.a, link.b) for link in lab.file.links)
    cables = tuple((lab.namespace(one).name, f"to-{two}") for pair in ends for one, two in (pair, pair[::-1]))
    return Network(name, str(source.path), str(target.path), address, cables)


def userspace_network(lab: Lab, name: str) -> Network:
    """Wait until the userspace datapath uses the expected transport. Raises: RuntimeError on timeout."""
    network = network_of(lab, name, "B")
    word = "encrypted" if "--password" in LAUNCH[name] else "unencrypted"
    until = time.monotonic() + READY_S
    while True:
        status = lab.run("A", "weave", "status", "connections").stdout
        if re.search(rf"established {word} +{IN_USER_SPACE[name]} ", status):
            break
        if time.monotonic() > until:
            raise RuntimeError(f"no {word} {IN_USER_SPACE[name]} after {READY_S:.0f} s: {status}")
        time.sleep(0.2)
    workers = tuple(_worker(lab, host) for host in LABS[name])
    return replace(network, workers=workers)


def _worker(lab: Lab, host: str) -> int:
    """Return the PID of a host's sleeve process, which is a child of the agent."""
    agent = agent_process.running_pid(lab_kernel.directory(lab.file.name, host) / "run")
    for thread in sorted(Path(f"/proc/{agent}/task").iterdir()):
        for child in (thread / "children").read_text().split():
            if b"datapath.sleeve" in Path(f"/proc/{child}/cmdline").read_bytes():
                return int(child)
    raise RuntimeError(f"the agent on {host} has no sleeve")


def _mac(kind: str, index: int) -> str:
    return f"02:00:00:{ord(kind):02x}:00:{index + 1:02x}"


def compile_c(name: str, directory: Path) -> Path:
    """Compile one of the C measurement programs. Raises: RuntimeError if no compiler succeeds."""
    source = Path(__file__).parent / f"{name}.c"
    program = directory / name
    for compiler in ("cc", "gcc", "clang"):
        try:
            sh(compiler, "-O2", "-o", str(program), str(source))
        except (RuntimeError, FileNotFoundError) as error:
            problem = error
        else:
            return program
    raise RuntimeError(f"{source} cannot be compiled: {problem}; on Debian: apt-get install gcc libc6-dev")
