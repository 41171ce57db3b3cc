"""Tests `weave expose`: reachability, source NAT, coexistence with other firewall rules, and cleanup."""

import contextlib
import os
import re
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from datapath.netns import run_in
from tests.kernel.agents.firewalld import Firewalld, UnavailableError
from tests.kernel.edge_world import RESPONSE_TIMEOUT_S, World, lab_text
from tests.kernel.foreign_rules import DOCKER, DOCKER_NAT, KUBE, KUBE_NAT
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import REPAIR_TIMEOUT_S
from tests.support.waiting import eventually, eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wne{os.getpid()}"
RANGE = "10.32.0.0/12"
BRIDGE_IPV6, EXTERNAL_IPV6 = "fd00:7::1/64", "fd00:8::2"
BACKENDS = ("nft", "legacy")
MARK_RULES = re.compile(r"^-A FORWARD -[io] weave .*weave: marked, .*\n", re.M)
BRIDGE_RULE = re.compile(r"^-A FORWARD -i weave -o weave .*weave: within weave.*\n", re.M)
GROUP, PORT = "239.7.7.7", 7777


@pytest.fixture(scope="module")
def shared_world() -> Iterator[World]:
    with Lab(parse(lab_text(NAME)), text=lab_text(NAME), say=lambda _: None) as lab:
        world = World(lab)
        for host in ("A", "B", "C"):
            eventually_equal(lambda host=host: world.weave(host, "status", "peers").count("established"), 4)  # type: ignore[misc]
        yield world


@pytest.fixture
def world(shared_world: World) -> Iterator[World]:
    """Three hosts, none of which is exposed before or after the test."""
    yield shared_world
    for host in ("A", "B"):
        exposed = shared_world.weave(host, "ps").splitlines()[0].split()[2:]
        if exposed:
            shared_world.weave(host, "hide", *exposed)
        assert not shared_world.has_nat_table(host)


def expose_as_gateway(world: World, host: str, *args: str) -> str:
    """Expose a host, make it the default gateway of all containers, and return its address."""
    address = world.weave(host, "expose", *args)
    for container in ("A.a1", "B.b1", "C.c1"):
        world.run(container, "ip", "route", "replace", "default", "via", address)
    return address


def route_via(world: World, host: str) -> contextlib.ExitStack:
    """Route the overlay's IP range from the external machine, which runs no agent, through a host."""
    return world.route("out", RANGE, "via", world.lab.address(host, "out"))


def test_exposed_host_reaches_all_containers_and_gets_dns_names(world: World) -> None:
    address = world.weave("A", "expose", "-h", "gate.weave.local")
    assert re.fullmatch(r"10\.\d+\.\d+\.\d+", address)
    assert world.weave("A", "expose", "-h", "door.weave.local") == address
    assert re.fullmatch(rf"weave:expose [0-9a-f:]{{17}} {address}/12", world.weave("A", "ps").splitlines()[0])
    for container in ("A.a1", "B.b1", "C.c1"):
        assert world.observed_source("A", container, world.address(container)) == address
        assert world.observed_source(container, "A", address) == world.address(container)
    options = f"--dns={address} --dns-search=weave.local."
    eventually_equal(lambda: world.lab.run("A", "weave", "dns-args", "--name=c1", "-h", "c1").stdout, options)
    for name in ("gate.weave.local", "door"):
        eventually_equal(lambda name=name: world.weave("C", "dns-lookup", name), address)  # type: ignore[misc]
    assert world.weave("A", "hide") == address
    assert world.weave("A", "hide") == ""
    assert world.weave("A", "dns-lookup", "gate.weave.local") == ""
    assert world.observed_source("A", "A.a1", world.address("A.a1")) == ""


def test_outbound_traffic_from_containers_of_all_hosts_is_masqueraded(world: World) -> None:
    expose_as_gateway(world, "A")
    server = world.lab.address("out", "A")
    for container in ("A.a1", "B.b1", "C.c1"):
        assert world.observed_source(container, "out", server) == world.lab.address("A", "out")


def test_inbound_traffic_from_an_external_machine_is_masqueraded(world: World) -> None:
    address = expose_as_gateway(world, "A")
    with route_via(world, "A"):
        for container in ("A.a1", "C.c1"):
            assert world.observed_source("out", container, world.address(container)) == address


def test_without_masquerade_preserves_source_addresses_in_both_directions(world: World) -> None:
    expose_as_gateway(world, "A", "--without-masquerade")
    with route_via(world, "A"):
        for container in ("A.a1", "C.c1"):
            outside, inside = world.lab.address("out", "A"), world.address(container)
            assert world.observed_source("out", container, inside) == outside
            assert world.observed_source(container, "out", outside) == inside
    expose_as_gateway(world, "A")
    assert world.observed_source("A.a1", "out", world.lab.address("out", "A")) == world.lab.address("A", "out"), (
        "the latest expose must take precedence"
    )


def test_no_masq_local_preserves_the_source_only_for_local_containers(world: World) -> None:
    address = expose_as_gateway(world, "B")
    with route_via(world, "B"):
        assert world.observed_source("out", "B.b1", world.address("B.b1")) == world.lab.address("out", "B")
        assert world.observed_source("out", "C.c1", world.address("C.c1")) == address


def test_unexposed_subnet_allows_outbound_but_not_inbound_connections(world: World) -> None:
    world.weave("A", "attach", "10.2.1.5/24", "10.2.2.5/24", world.path("A.a1"))
    assert world.weave("A", "expose", "net:default", "10.2.1.1/24").split()[0] == "10.2.1.1"
    world.run("A", "ip", "addr", "add", "10.2.2.1/24", "dev", "weave")
    world.run("A.a1", "ip", "route", "replace", "default", "via", "10.2.2.1")
    with world.route("out", "10.2.0.0/16", "via", world.lab.address("A", "out")):
        assert world.observed_source("out", "A.a1", "10.2.1.5") == "10.2.1.1"
        assert world.observed_source("out", "A.a1", "10.2.2.5") == "", "that subnet is not exposed"
        assert world.observed_source("A.a1", "out", world.lab.address("out", "A")) == "10.2.2.5", (
            "its containers may still connect out"
        )
    world.weave("A", "hide", "10.2.1.1/24")
    assert "10.2.2.1/24" in world.run("A", "ip", "addr", "show", "weave"), "manually added addresses must be kept"
    world.run("A", "ip", "addr", "del", "10.2.2.1/24", "dev", "weave")
    world.weave("A", "detach", "10.2.1.5/24", "10.2.2.5/24", world.path("A.a1"))


def test_ipv6_is_forwarded_and_masqueraded_in_both_directions(world: World) -> None:
    world.run("A", "ip", "addr", "add", "fd00:8::1/64", "dev", "to-out", "nodad")
    world.run("out", "ip", "addr", "add", f"{EXTERNAL_IPV6}/64", "dev", "to-A", "nodad")
    world.weave("A", "attach", "fd00:7::5/64", world.path("A.a1"))
    assert world.weave("A", "expose", BRIDGE_IPV6) == "fd00:7::1"
    world.run("A.a1", "ip", "-6", "route", "add", "default", "via", "fd00:7::1")
    world.run("out", "ip", "-6", "route", "add", "fd00:7::/64", "via", "fd00:8::1")
    assert world.observed_source("A.a1", "out", EXTERNAL_IPV6) == "fd00:8::1"
    assert world.observed_source("out", "A.a1", "fd00:7::5") == "fd00:7::1"
    world.weave("A", "hide", BRIDGE_IPV6)
    assert world.observed_source("out", "A.a1", "fd00:7::5") == ""
    world.weave("A", "detach", "fd00:7::5/64", world.path("A.a1"))


@pytest.mark.parametrize(
    "damage",
    [
        ("nft", "flush", "ruleset"),
        ("nft", "delete", "chain", "inet", "weave-edge", "forward"),
        ("ip", "addr", "flush", "dev", "weave"),
        ("ip", "link", "del", "weave"),
        ("sysctl", "-qw", "net.ipv4.ip_forward=0"),
    ],
)
def test_deleted_nat_rules_address_bridge_and_sysctl_are_restored(world: World, damage: tuple[str, ...]) -> None:
    address = expose_as_gateway(world, "A")
    intact = world.run("A", "nft", "-s", "list", "table", "inet", "weave-edge")
    if "chain" in damage:
        world.run("A", "nft", "flush", "chain", "inet", "weave-edge", "forward")
    else:
        world.run("A", *damage)
    eventually_equal(
        lambda: world.try_to("A", "nft", "-s", "list", "table", "inet", "weave-edge").stdout,
        intact,
        timeout_s=REPAIR_TIMEOUT_S,
    )
    eventually(lambda: world.run("A", "sysctl", "-n", "net.ipv4.ip_forward") != "0\n", timeout_s=REPAIR_TIMEOUT_S)
    server = world.lab.address("out", "A")
    eventually_equal(lambda: world.observed_source("A.a1", "out", server), world.lab.address("A", "out"))
    eventually_equal(lambda: world.observed_source("A", "C.c1", world.address("C.c1")), address)


@pytest.mark.parametrize("backend", BACKENDS)
def test_expose_overrides_a_drop_policy_and_keeps_docker_and_kubernetes_rules(world: World, backend: str) -> None:
    server, host = world.lab.address("out", "A"), world.lab.address("A", "out")
    with foreign_rules(world, backend, *DOCKER, *KUBE, nat=(*DOCKER_NAT, *KUBE_NAT)):
        eventually_equal(lambda: len(BRIDGE_RULE.findall(saved_rules(world, backend))), 1)
        before = saved_rules(world, backend)
        address = expose_as_gateway(world, "A")
        assert MARK_RULES.sub("", saved_rules(world, backend)) == before, "other rules must be unchanged"
        assert len(MARK_RULES.findall(saved_rules(world, backend))) == 2
        with route_via(world, "A"):
            assert world.observed_source("A.a1", "out", server) == host
            assert world.observed_source("C.c1", "out", server) == host
            assert world.observed_source("out", "C.c1", world.address("C.c1")) == address
            rule(world, backend, "-I DOCKER-USER -i weave -j DROP")
            assert world.observed_source("A.a1", "out", server) == "", "an explicit DROP rule must still apply"
            rule(world, backend, "-D DOCKER-USER -i weave -j DROP")
        rule(world, backend, "-F FORWARD")
        eventually_equal(lambda: world.observed_source("A.a1", "out", server), host)
        world.weave("A", "hide")
        assert "weave" not in BRIDGE_RULE.sub("", saved_rules(world, backend))


@pytest.mark.parametrize("backend", BACKENDS)
def test_multicast_passes_despite_dockers_forward_drop_policy(world: World, backend: str) -> None:
    with foreign_rules(world, backend, *DOCKER):
        eventually_equal(lambda: receives_multicast(world, "A.a1", "C.c1"), True)
        eventually_equal(lambda: receives_multicast(world, "C.c1", "A.a1"), True)


@pytest.mark.parametrize("backend", BACKENDS)
def test_accept_rules_are_added_when_a_drop_policy_or_reject_rule_appears(world: World, backend: str) -> None:
    server, host = world.lab.address("out", "A"), world.lab.address("A", "out")
    expose_as_gateway(world, "A")
    with foreign_rules(world, backend, "-A FORWARD -i to-nowhere -j ACCEPT"):
        assert world.observed_source("A.a1", "out", server) == host
        assert not MARK_RULES.search(saved_rules(world, backend)), "no accept rule is needed while nothing is dropped"
        rule(world, backend, "-P FORWARD DROP")
        eventually_equal(lambda: world.observed_source("A.a1", "out", server), host)
        rule(world, backend, "-A FORWARD -j REJECT")
        rule(world, backend, "-D FORWARD 2")
        eventually_equal(lambda: world.observed_source("A.a1", "out", server), host)
        assert saved_rules(world, backend).rindex("weave: marked") < saved_rules(world, backend).index("REJECT")


@pytest.mark.nightly("starts a further firewall")
def test_traffic_passes_firewalld_once_it_is_configured_as_documented(world: World, tmp_path: Path) -> None:
    """The configuration follows docs/how-to/firewalls.md."""
    try:
        firewall = Firewalld(tmp_path, ("nsenter", f"--net={world.path('A')}"))
    except UnavailableError as error:
        pytest.skip(str(error))
    address, server = expose_as_gateway(world, "A"), world.lab.address("out", "A")
    host, inside = world.lab.address("A", "out"), world.address("C.c1")
    with route_via(world, "A"), firewall.running():
        assert world.observed_source("A.a1", "out", server) == ""
        firewall.command("--permanent", "--new-zone=weave")
        for setting in ("--set-target=ACCEPT", "--change-interface=weave"):
            firewall.command("--permanent", "--zone=weave", setting)
        firewall.command("--permanent", *(f"--add-port={port}" for port in ("6783/tcp", "6783/udp", "6784/udp")))
        firewall.command("--reload")
        for container in ("A.a1", "C.c1"):
            assert world.observed_source(container, "out", server) == host
        report = world.try_to("A", "weave", "doctor", "--json").stdout
        assert "open by default for connections from exposed subnets" in report
        assert "blocks connections to exposed subnets" in report
        assert world.observed_source("out", "C.c1", inside) == "", "only replies to outbound connections may enter"
        firewall.command("--permanent", "--new-policy=to-weave")
        zones = ("--add-ingress-zone=ANY", "--add-egress-zone=weave")
        for args in (*((zone,) for zone in zones), ("--set-target=ACCEPT",)):
            firewall.command("--permanent", "--policy=to-weave", *args)
        firewall.command("--reload")
        assert world.observed_source("out", "C.c1", inside) == address
        assert "the firewall blocks" not in world.try_to("A", "weave", "doctor", "--json").stdout
    assert world.observed_source("A.a1", "out", server) == host


def test_expose_blocks_traffic_from_docker0_and_to_the_hosts_loopback(world: World) -> None:
    expose_as_gateway(world, "A")
    with contextlib.ExitStack() as stack:
        world.run(
            "A", "ip", "link", "add", "docker0", "type", "veth", "peer", "name", "inside", "netns", outside_name(world)
        )
        stack.callback(lambda: world.try_to("A", "ip", "link", "del", "docker0"))
        world.run("A", "ip", "addr", "add", "172.17.0.1/16", "dev", "docker0")
        world.run("out", "ip", "addr", "add", "172.17.0.2/16", "dev", "inside")
        world.run("A", "ip", "link", "set", "docker0", "up")
        world.run("out", "ip", "link", "set", "inside", "up")
        with world.route("out", RANGE, "via", "172.17.0.1"):
            assert world.observed_source("out", "A.a1", world.address("A.a1")) == ""
        world.run("A", "sysctl", "-qw", "net.ipv4.conf.weave.route_localnet=1")
        world.run("A.a1", "ip", "route", "add", "127.0.0.9/32", "via", world.address("A", "weave"), "table", "local")
        assert world.observed_source("A.a1", "A", "127.0.0.9") == ""


def outside_name(world: World) -> str:
    return world.path("out").rpartition("/")[2]


def test_manual_dnat_rule_from_weave_nets_documentation_still_works(world: World) -> None:
    """Source: Weave Net's documentation, "Exporting Services"."""
    expose_as_gateway(world, "A")
    inside, outside = world.address("C.c1"), world.lab.address("A", "out")
    world.run("A", "nft", "add", "table", "ip", "recipe")
    try:
        chain = "{ type nat hook prerouting priority dstnat; }"
        world.run("A", "nft", "add", "chain", "ip", "recipe", "pre", chain)
        world.run(
            "A",
            "nft",
            "add",
            "rule",
            "ip",
            "recipe",
            "pre",
            "iifname",
            "to-out",
            "meta",
            "l4proto",
            "tcp",
            "dnat",
            "to",
            inside,
        )
        assert world.observed_source("out", "C.c1", outside, via=inside) == world.address("A", "weave")
    finally:
        world.run("A", "nft", "delete", "table", "ip", "recipe")


def test_nat_rules_survive_an_agent_crash_and_restart_unchanged(world: World) -> None:
    expose_as_gateway(world, "A", "--without-masquerade")
    intact = world.run("A", "nft", "-a", "list", "table", "inet", "weave-edge")
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually_equal(lambda: agent_process.is_alive(pid), False)
    with route_via(world, "A"):
        assert world.observed_source("A.a1", "out", world.lab.address("out", "A")) == world.address("A.a1")
        world.lab.launch("A")
        assert "weave:expose" in world.weave("A", "ps")
        assert world.observed_source("A.a1", "out", world.lab.address("out", "A")) == world.address("A.a1")
    world.weave("A", "expose", "--without-masquerade")
    assert strip_counters(world.run("A", "nft", "-a", "list", "table", "inet", "weave-edge")) == strip_counters(intact)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("expose", "10.32.0.1/99"), "10.32.0.1/99"),
        (("expose", "net:10.2.3.2/30"), "bits after network prefix are not all zero"),
        (("expose", "net:10.32.0.0/31"), "smaller than minimum size"),
        (("expose", "-h", "a.weave.local", "-h", "b.weave.local"), "Usage"),
        (("expose", "nonsense"), "Usage"),
        (("hide", "nonsense"), "Usage"),
    ],
)
def test_invalid_arguments_print_an_error_and_expose_nothing(world: World, args: tuple[str, ...], message: str) -> None:
    result = world.try_to("A", "weave", *args)
    assert (result.returncode, result.stdout) == (1, "")
    assert message in result.stderr
    assert not world.has_nat_table("A")


def test_expose_refuses_an_address_that_a_container_uses(world: World) -> None:
    taken = world.address("C.c1")
    result = world.try_to("A", "weave", "expose", f"{taken}/12")
    assert result.returncode == 1
    assert taken in result.stderr
    assert not world.has_nat_table("A")


def test_reset_removes_all_firewall_rules_and_devices(shared_world: World) -> None:
    world = shared_world
    with foreign_rules(world, "legacy", *DOCKER):
        expose_as_gateway(world, "A")
        assert MARK_RULES.search(saved_rules(world, "legacy"))
        world.weave("A", "reset", "--force")
        assert "weave" not in saved_rules(world, "legacy")
        assert "weave" not in world.run("A", "nft", "list", "ruleset")
        assert "weave" not in world.run("A", "ip", "link")


@contextlib.contextmanager
def foreign_rules(world: World, backend: str, *rules: str, nat: tuple[str, ...] = ()) -> Iterator[None]:
    """Add third-party rules to an iptables backend on A for the duration of the block."""
    try:
        for spec in rules:
            rule(world, backend, spec)
        for spec in nat:
            rule(world, backend, f"-t nat {spec}")
        yield
    finally:
        for table in ("filter", "nat") if nat else ("filter",):
            for spec in ("-F", "-X"):
                rule(world, backend, f"-t {table} {spec}")
        rule(world, backend, "-P FORWARD ACCEPT")
        if backend == "nft":
            for table in ("filter", "nat"):
                world.try_to("A", "nft", "delete", "table", "ip", table)


def receives_multicast(world: World, sender: str, receiver: str) -> bool:
    """Return whether a container receives another container's multicast datagram."""

    def listen() -> socket.socket:
        listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        listener.bind((GROUP, PORT))
        listener.setsockopt(
            socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(GROUP) + socket.inet_aton(receiver_ip)
        )
        return listener

    receiver_ip = world.address(receiver)
    with run_in(world.path(receiver), listen) as listener:
        with run_in(world.path(sender), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
            sock.sendto(b"hello", (GROUP, PORT))
        listener.settimeout(RESPONSE_TIMEOUT_S)
        try:
            return listener.recv(9) == b"hello"
        except TimeoutError:
            return False


def rule(world: World, backend: str, args: str) -> None:
    world.run("A", f"iptables-{backend}", "-w", "5", *args.split())


def saved_rules(world: World, backend: str) -> str:
    """Return all rules of an iptables backend, without counters and comment lines."""
    output = world.run("A", f"iptables-{backend}-save")
    return re.sub(r"\[\d+:\d+\]|^#.*\n", "", output, flags=re.M)


def strip_counters(output: str) -> str:
    return re.sub(r"packets \d+ bytes \d+", "", output)
