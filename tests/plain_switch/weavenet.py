"""The network under test: real agents, with containers attached by CNI, by `weave attach` and by the Docker plugin.

It asks the agents whether they are ready, and never what to expect.
"""

import json
import shutil
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from tests.plain_switch import mark_rules, policy_rules
from tests.plain_switch.accepted import adjustments
from tests.plain_switch.agent_host import TINY_CAPACITY, AgentHost
from tests.plain_switch.host_rules import server_socket
from tests.plain_switch.layout import (
    ALLOCATION_RANGES,
    BRIDGE,
    CONTAINERS,
    ENDS,
    EXPORTS,
    EXPOSED,
    FORWARDERS,
    HOSTS,
    INTERFACE,
    JOINER,
    KEEP_CLIENTS,
    LAN_BRIDGE,
    LAN_HOST,
    MAIN,
    OUTSIDE,
    RENUMBERED,
    UNDERLAY,
    UNDERLAY_INTERFACE,
    VERSIONS,
    Kind,
    addresses_of,
    exported_versions,
    original_mac,
)
from tests.plain_switch.namespace import Namespace
from tests.plain_switch.network import SWITCH, Network, bridge_netfilter, soon
from tests.plain_switch.steps import BlockVxlan, Change, Join, MarkRules, Policy, RestartAgent, SetMtu, Setup, UseSleeve
from tests.support.waiting import eventually

DIALS = {"a": (), "b": ("a", "c"), "c": (), "d": ("a", "c")}
PROTOCOLS = {"tcp": "", "udp": "/udp"}
"""With the suffix of their ports."""
PASSWORD = "a password that only the twin test uses"
BLOCK_VXLAN = """
table bridge firewall {{ chain forward {{ type filter hook forward priority 0
  iifname "to-{host}" udp dport 6784 drop
  oifname "to-{host}" udp dport 6784 drop
}}; }}
"""
CHILD_TCP_BUCKETS = "ipv4/tcp_child_ehash_entries"
DOCKER_MTU_TIMEOUT_S = 3.0
"""How long Docker's pairs get to follow a new MTU. A story shows what breaks if they do not."""


class Weavenet(Network):
    """Agents on four machines."""

    churn_flows = 2 * TINY_CAPACITY

    def __init__(self, setup: Setup, cleanup: ExitStack, command: Path, folder: Path) -> None:
        super().__init__(setup, cleanup)
        self._command = command
        self._folder = folder
        self._machines: dict[str, AgentHost] = {}
        self._on_sleeve: list[str] = []

    @property
    def lan_owner(self) -> str:
        return LAN_HOST

    @property
    def ports_between_hosts(self) -> list[str]:
        return [f"to-{host}" for host in HOSTS]

    @property
    def has_sleeve(self) -> bool:
        return self.setup.is_encrypted or bool(self._on_sleeve)

    def create_namespace(self, name: str) -> Namespace:
        if name in HOSTS:
            with _small_tcp_tables():
                machine = AgentHost(self._folder / name, name, self._command, has_tiny_maps=self.setup.has_tiny_maps)
            self.cleanup.callback(machine.power_off)
            self._machines[name] = machine
            return Namespace(name, machine.network)
        if name in CONTAINERS:
            machine, path = self._machines[ENDS[name].host], _path_of(name)
            machine.run("sh", "-ec", 'mkdir -p "${0%/*}"; touch "$0"; unshare --net="$0" true', path)
            return Namespace(name, machine.path_outside(path))
        return Namespace(name)

    def start_hosts(self) -> None:
        _in_parallel(self._launch, self.hosts)
        self._wait_for_links()
        _in_parallel(self._populate, self.hosts)
        self[LAN_HOST].ip(f"link add {LAN_BRIDGE} mtu {self.mtu} up type bridge mcast_snooping 0")
        adjustments.receive_broadcasts_once(self[LAN_HOST])
        self._machines[LAN_HOST].weave("attach-bridge", LAN_BRIDGE)
        _in_parallel(self._export, self.exports)
        self._wait_for_exports()
        for host in filter(self.setup.is_closed_on, EXPOSED):
            self._wait_for_addresses_of_exports(host)

    def configure(self, name: str) -> None:
        super().configure(name)
        if name in KEEP_CLIENTS and name in self.exports:
            # A link that goes down loses its routes, and the agent restores those of return paths within a second.
            eventually(
                lambda: self[name].ip("route show table all default").count(" via ") == len(EXPOSED), "return paths"
            )
            self._wait_for_exports()

    def attach(self, container: str, mac: str) -> None:
        end, path = ENDS[container], _path_of(container)
        machine = self._machines[end.host]
        if end.kind == Kind.ATTACHED:
            machine.weave("attach", *self.cidrs_of(container), "--mac", mac, path)
        elif end.kind == Kind.CNI:
            machine.weave("setup-cni")
            variables = {"COMMAND": "ADD", "CONTAINERID": container, "NETNS": path, "IFNAME": INTERFACE}
            machine.call_cni_plugin({**variables, "ARGS": f"MAC={mac}"}, self.cidrs_of(container))
        else:
            interface = {"Address": self.cidrs_of(container)[0], "MacAddress": mac}
            machine.call_docker_plugin("CreateEndpoint", Interface=interface)
            device = machine.call_docker_plugin("Join", SandboxKey=path)["InterfaceName"]["SrcName"]
            self[end.host].ip(f"link set {device} netns {self[container].path}")
            self[container].ip(f"link set {device} name {INTERFACE}")
            self.raise_interface(container)
            self.wait_for_port(end.host, self.host_end_of(container))
        if container in FORWARDERS:
            label = f"{policy_rules.FORWARDING_LABEL}=true"
            workload = {"container": container, "workload": container, "namespace": "default", "label": label}
            machine.post("/workload", list(workload.items()))

    def detach(self, container: str) -> None:
        machine = self._machines[ENDS[container].host]
        if ENDS[container].kind == Kind.DOCKER:
            machine.call_docker_plugin("DeleteEndpoint")
        else:
            machine.weave("detach", *self.cidrs_of(container), _path_of(container))

    def apply_policy(self, policy: Policy | None) -> None:
        machine, wanted = self._machines["b"], policy_rules.documents(policy)
        if policy is not None:
            documents = (policy_rules.namespace(policy), *wanted.values())
            machine.post("/policies", [("document", json.dumps(document)) for document in documents])
        if obsolete := [name for name in policy_rules.documents(self.policy) if name not in wanted]:
            machine.post("/policies/remove", [("name", name) for name in obsolete])
        specs = [document["spec"] for document in wanted.values()]
        _in_parallel(lambda host: self._wait_for_policies(host, specs), self.hosts)

    def apply_change(self, change: Change) -> None:
        match change:
            case RestartAgent():
                self._machines[change.host].weave("stop")
                self._machines[change.host].weave("launch", "--resume")
            case Join():
                self[JOINER].ip(f"link set {UNDERLAY_INTERFACE} mtu {change.underlay_mtu}")
                self._launch(JOINER)
                self._wait_for_links()
                self._populate(JOINER)
            case SetMtu():
                _in_parallel(lambda host: self._machines[host].weave("set", "--mtu", str(change.mtu)), self.hosts)
            case UseSleeve():
                self._machines[change.host].weave("set", "--no-fastdp")
                self._on_sleeve.append(change.host)
            case BlockVxlan():
                self[SWITCH].nft(BLOCK_VXLAN.format(host=change.host))
                self._on_sleeve.append(change.host)
        self._wait_for_links()
        self._wait_for_mtu()

    def set_bridge_netfilter(self, *, is_on: bool) -> None:
        for host in HOSTS:
            self[host].sysctl(bridge_netfilter(is_on=is_on))

    def set_mark_rules(self, rules: MarkRules | None) -> None:
        self[ENDS[OUTSIDE].gateway].nft(mark_rules.tables(rules))

    def wait_for_enforcement(self) -> None:
        """Wait until the hosts report that all of them enforce the policy, which takes seconds."""
        machine = self._machines["b"]
        eventually(
            lambda: all(row["Enforcing"] == row["Hosts"] for row in json.loads(machine.get("/policies?format=json"))),
            "the enforcement of the policy",
        )

    def save_logs(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        for host, machine in self._machines.items():
            for log in (machine.folder / "run/weave").glob("*.log"):
                shutil.copy(log, directory / f"{host}-{log.name}")

    def _launch(self, host: str) -> None:
        peers = [UNDERLAY.address(HOSTS[peer], self.setup.underlay_version) for peer in DIALS[host]]
        self._machines[host].weave(
            "launch",
            *("--name", original_mac(host), "--nickname", host, "--no-dns", "--no-discovery", "--proxy=false"),
            f"--plugin={'true' if host == 'b' else 'false'}",
            # No daemon describes the plugin's container, so the agent would deny it everything under a policy.
            "--docker-api=",
            *("--ipalloc-range", ",".join(ALLOCATION_RANGES)),
            *("--ipalloc-default-subnet", ",".join(MAIN.cidr(version) for version in VERSIONS)),
            *("--ipalloc-init", f"seed={original_mac('a')}"),
            *(("--password", PASSWORD, "--no-fastdp") if self.setup.is_encrypted else ()),
            *peers,
        )

    def _populate(self, host: str) -> None:
        if host in EXPOSED:
            in_main = [MAIN.cidr(version, HOSTS[host]) for version in VERSIONS]
            self._machines[host].weave("expose", *(in_main if self.setup.is_closed_on(host) else self.cidrs_of(host)))
        else:
            adjustments.track_tcp_liberally(self[host])
        self.attach_containers(host)

    def _export(self, name: str) -> None:
        targets = [server_socket(it) for version in exported_versions(name) for it in addresses_of(name, version)]
        common = ("--check", "none", *(f"--on={host}" for host in EXPOSED))
        if name != OUTSIDE:
            common = (*common, "--keep-client-address" if name in KEEP_CLIENTS else "--masquerade")
        for protocol, suffix in PROTOCOLS.items():
            service, own_port = f"{name}-{protocol}", f"{EXPORTS[name]}{suffix}"
            if name == OUTSIDE:
                args = ("import", service, *targets, "--port", own_port)
            else:
                args = ("export", service, own_port, *(f"--to={target}" for target in targets))
            self._machines["a"].weave("service", *args, *common)

    def _wait_for_exports(self) -> None:
        for host in EXPOSED:
            eventually(lambda host=host: self._serves_exports(host), f"the exports on {host}")

    def _wait_for_addresses_of_exports(self, host: str) -> None:
        """The host owns the range, and takes the lowest free address of a subnet, which is the one in `layout`."""
        for cidr in self.cidrs_of(host):
            eventually(lambda cidr=cidr: f" {cidr} " in self[host].ip(f"addr show {BRIDGE}"), f"{cidr} on {host}")

    def _serves_exports(self, host: str) -> bool:
        healthy = [line for line in self._machines[host].get("/status/services").splitlines() if ": healthy" in line]
        # An import has an endpoint on each host that serves it.
        endpoints = sum(
            len(exported_versions(name)) * (len(EXPOSED) if name == OUTSIDE else 1) for name in self.exports
        )
        current = [line for line in healthy if server_socket(self.address_of(RENUMBERED, 4)) in line]
        return len(healthy) == endpoints * len(PROTOCOLS) and len(current) == len(PROTOCOLS)

    def _wait_for_policies(self, host: str, specs: list[object]) -> None:
        def has_policies() -> bool:
            known = [row["Document"]["spec"] for row in json.loads(self._machines[host].get("/policies?format=json"))]
            return len(known) == len(specs) and all(spec in known for spec in specs)

        soon(has_policies, f"the policy on {host}")
        # The agent reads the drops from the kernel after it has written the policy there.
        self._machines[host].get("/policies/drops")

    def _wait_for_links(self) -> None:
        """Wait until each link uses the transport that it should, and each host knows all others."""
        for host in self.hosts:
            for peer in self.hosts:
                if peer in DIALS[host] or host in DIALS[peer]:
                    is_sleeve = self.setup.is_encrypted or host in self._on_sleeve or peer in self._on_sleeve
                    self._wait_for_link(host, peer, "sleeve" if is_sleeve else "fastdp")
        for machine in (self._machines[host] for host in self.hosts):
            soon(lambda m=machine: "pending" not in m.get("/status/peers"), f"the topology on {machine.name}")

    def _wait_for_link(self, host: str, peer: str, transport: str) -> None:
        def is_established() -> bool:
            lines = self._machines[host].get("/status/connections").splitlines()
            return any("established" in line and f"{transport} {original_mac(peer)}" in line for line in lines)

        soon(is_established, f"{transport} from {host} to {peer}")

    def _wait_for_mtu(self) -> None:
        for host in self.hosts:
            soon(lambda host=host: self[host].mtu_of(BRIDGE) == self.mtu, f"the MTU of {host}")
        for name in self.containers:
            if ENDS[name].kind != Kind.DOCKER:
                soon(lambda name=name: self[name].mtu_of(INTERFACE) == self.mtu, f"the MTU of {name}")
                continue
            with suppress(AssertionError):
                eventually(lambda name=name: self[name].mtu_of(INTERFACE) == self.mtu, timeout_s=DOCKER_MTU_TIMEOUT_S)


@contextmanager
def _small_tcp_tables() -> Iterator[None]:
    """Give the namespaces that this thread creates their own TCP hash tables, if the kernel can (since Linux 6.1).

    An agent with exports keeps reading `/proc/net/tcp`, which would otherwise walk the whole machine's table.
    """
    with closing(Namespace("parent")) as parent, parent.entered():
        if Path("/proc/sys/net", CHILD_TCP_BUCKETS).exists():
            parent.sysctl({CHILD_TCP_BUCKETS: 1024})
        yield


def _path_of(container: str) -> str:
    """Return where a container's runtime mounts its namespace."""
    return f"/run/docker/netns/{container}" if ENDS[container].kind == Kind.DOCKER else f"/run/netns/{container}"


def _in_parallel(action: Callable[[str], object], names: Iterable[str]) -> None:
    with ThreadPoolExecutor() as threads:
        list(threads.map(action, names))
