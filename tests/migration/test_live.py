"""Live migration from the real Weave Net, on three hosts with a password.

`WEAVE_MIGRATION_RUNS=5` repeats each order. Pauses depend on the machine's load, so they are written to
`build/test-results/migration-pauses.txt` and not asserted.

The pauses in `docs/reference/figures.md` come from ten migrations of three hosts, some with two hosts at once, and from
three migrations of three Kubernetes nodes. Weave Net 2.8.1 was built from source with one patch. To repeat the former:

    WEAVE_MIGRATION_RUNS=5 WEAVE_NET_DIR=DIRECTORY .venv/bin/pytest tests/migration/test_live.py -k containers_keep
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.systemd_host import NEEDS
from tests.migration.hosts import namespace_hosts
from tests.migration.network import NEEDS_WEAVE_NET, PROXY, SCRIPT, Host, Network, on_all

pytestmark = [*NEEDS, NEEDS_WEAVE_NET]
RUNS = int(os.environ.get("WEAVE_MIGRATION_RUNS", "1"))
PAUSES = Path(__file__).parents[2] / "build/test-results/migration-pauses.txt"
PROBED = ("p1", "p2", "p3", "n2")
USERS_RULE = "FORWARD -s 198.51.100.7/32 -o weave -m comment --comment my-weave-rule -j DROP"


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with namespace_hosts(tmp_path, 3) as hosts:
        yield Network(hosts, "/usr/local/bin/weave")


def populate(network: Network, environment: str = "WEAVE_NO_FASTDP=1 WEAVE_MTU=1376") -> None:
    """Launch Weave Net, and attach containers by each method that it supports."""
    host1, host2, host3 = network.hosts
    network.launch_weave_net(environment, "--hostname-from-label=name")
    on_all(network.hosts, lambda host: network.start(host, f"p{host.name[-1]}", "--restart=always"))
    network.start(host2, "n2", "--net=weave -h n2.weave.local --dns 172.17.0.1", docker="docker")
    network.start(host3, "fixed", "-e WEAVE_CIDR=ip:10.32.0.77/12")
    network.start(host3, "subnet", "-e WEAVE_CIDR=net:10.40.0.0/24")
    host1.run(f"docker run -d --name a1 -h a1.weave.local small && {SCRIPT} attach a1")
    network.remember(host1, "a1")
    host2.run(f"{SCRIPT} expose -h host2.weave.local && {SCRIPT} dns-add 198.51.100.7 -h printer.weave.local")
    host2.run(f"iptables-legacy -A {USERS_RULE}")


def start_everywhere(network: Network, prefix: str) -> None:
    """Start a container on each host at once, in the default subnet and in one that all share."""
    cidrs = "-e 'WEAVE_CIDR=net:default'"
    on_all(network.hosts, lambda host: network.start(host, f"{prefix}{host.name[-1]}", cidrs))
    network.check_addresses()
    network.check_reachable(f"{prefix}1", [f"{prefix}2", f"{prefix}3"])
    network.check_reachable(f"{prefix}3", [f"{prefix}1", f"{prefix}2", "p1"])


def migrate_probed(network: Network, hosts: tuple[Host, ...], options: str = "") -> None:
    with network.probed(PROBED) as pauses:
        on_all(hosts, lambda host: network.migrate(host, options))
        network.check_reachable("p1", PROBED[1:])
        network.check_reachable("p2", ["p3"])
    groups: dict[str, list[dict]] = {"moved": [], "within a host": [], "between others": []}
    for pair, pause in pauses.items():
        ends = {network.containers[name][0] for name in pair}
        groups["within a host" if len(ends) == 1 else "moved" if ends & set(hosts) else "between others"].append(pause)
    PAUSES.parent.mkdir(parents=True, exist_ok=True)
    with PAUSES.open("a") as file:
        longest = {
            group: {kind: max(pause[kind] for pause in members) for kind in ("ping", "tcp", "dns")}
            for group, members in groups.items()
            if members
        }
        print(*(host.name for host in hosts), f"load {os.getloadavg()[0]:.1f}", longest, file=file)
        print("   ", {"-".join(pair): pause["ping"] for pair, pause in pauses.items()}, file=file)


def check_carried_over(network: Network) -> None:
    host2 = network.hosts[1]
    network.check_addresses()
    network.check_reachable("p3", ["p1", "a1", "n2", "fixed"])
    network.wait_for(network.hosts[2], "docker exec p3 ping -c1 -W2 host2.weave.local", "bytes from")
    network.wait_for(network.hosts[0], "docker exec p1 nslookup -type=a printer.weave.local", "198.51.100.7")
    host2.run(f"{PROXY} run -d --name unnamed --label name=labelled small")
    network.wait_for(host2, "docker exec p2 ping -c1 -W2 labelled.weave.local", "bytes from")
    host2.run("docker rm -f unnamed")
    for host in network.hosts:
        assert "Encryption: enabled" in host.run("weave status")


def reboot(network: Network, host: Host) -> None:
    """Reboot a host; its one container with a restart policy must come back on the network."""
    name = f"p{host.name[-1]}"
    network.forget(host)
    host.reboot()
    network.wait_for(host, f"docker exec {name} ip addr", r"inet 10\.")
    network.remember(host, name)
    network.check_addresses()
    others = [other for other in ("p1", "p2", "p3") if other != name]
    network.check_reachable(name, others)
    network.check_reachable(others[0], [name, others[1]])


@pytest.mark.parametrize("run", range(RUNS))
@pytest.mark.parametrize("order", ["one by one", "at once"])
def test_containers_keep_addresses_names_and_connections(network: Network, order: str, run: int) -> None:
    host1, host2, host3 = network.hosts
    populate(network)
    migrate_probed(network, (host1,), "--first")
    network.wait_for_flushes(1)
    start_everywhere(network, "x")
    network.wait_for(host1, "weave status", r"OnWeaveNet: 2 \(host\d, host\d\)")
    for hosts in ((host2,), (host3,)) if order == "one by one" else ((host2, host3),):
        migrate_probed(network, hosts)
        start_everywhere(network, f"y{hosts[0].name[-1]}")
    network.wait_for(host3, "weave status", "OnWeaveNet: none; run 'weave import --finish' on host1")
    network.migrate(host1, "--finish")
    check_carried_over(network)
    assert "weave-net" not in host2.run("weave status ipam")
    assert "weave-gateway" not in host1.run("docker ps -a; docker network ls")


def test_migration_survives_reboots_rejects_out_of_order_steps_and_cleans_up(network: Network) -> None:
    """Runs without WEAVE_MTU, so Weave Net uses an MTU of 65535."""
    host1, host2, host3 = network.hosts
    populate(network, "WEAVE_NO_FASTDP=1")
    assert "begin with 'weave import --first'" in host2.try_run(f"{network.weave} import").stderr
    plan = network.migrate(host1, "--first --dry-run")
    assert f"Would adopt a1: {network.address('a1')}/12" in plan
    assert "weave-gateway" not in host1.run("docker ps -a")
    migrate_probed(network, (host1,), "--first")
    assert "migrated already" in network.migrate(host1, "--first")
    assert "without --first" in host2.try_run(f"{network.weave} import --first").stderr
    assert "cannot be removed" in host1.try_run("weave rmpeer weave-net").stderr
    assert "not finished" in host1.try_run("weave import --clean").stderr
    reboot(network, host3)
    network.migrate(host3)
    for host in (host1, host3):
        reboot(network, host)
        assert "weaver" not in host.run("docker ps --no-trunc --filter name=^weave$")
    assert "still run Weave Net: host2" in host1.try_run("weave import --finish --dead host2").stderr
    network.migrate(host2)
    network.migrate(host1, "--finish")

    on_all(network.hosts, lambda host: network.migrate(host, "--clean"))
    rules = host2.run("iptables-legacy-save")
    assert [line for line in rules.splitlines() if "weave" in line.lower() and "weave:" not in line] == [
        f"-A {USERS_RULE}"
    ]
    host2.run("docker container prune -f; docker volume prune -f; docker restart n2")
    network.remember(host2, "n2")
    network.check_reachable("p1", ["n2"])
    reboot(network, host2)
    # An uninstall can end the wait of our shim only.
    host2.run("docker exec p2 /bin/busybox cat /w/w | cmp - /var/lib/weave/shim/wait/w")
    assert "problem" not in host2.try_run("weave doctor | grep -i 'Weave Net'").stdout


def test_finishing_with_an_unreachable_host_requires_the_dead_option(network: Network) -> None:
    host1, host2, host3 = network.hosts
    populate(network)
    network.migrate(host1, "--first")
    network.migrate(host2)
    host3.run("systemctl stop weave")
    network.wait_for(host2, "weave status", r"OnWeaveNet: 1 \(host3 \(unreachable\)\)")
    assert "--finish --dead host3" in host1.try_run("weave import --finish").stderr
    assert "runs on host1" in host2.try_run("weave import --finish --dead host3").stderr
    network.migrate(host1, "--finish --dead host3")
    assert "weave-net" not in host1.run("weave status ipam")


def test_failed_import_rolls_back_and_an_interrupted_one_can_be_resumed(network: Network) -> None:
    host1, host2, host3 = network.hosts
    populate(network)
    network.migrate(host1, "--first")
    # The agent starts, but never gets a connection.
    host1.run("iptables -A INPUT -s 198.18.2.3 -p tcp --dport 6783 -m length --length 80: -j DROP")
    failed = host3.try_run(f"{network.weave} import")
    assert (failed.returncode, "remains on Weave Net" in failed.stderr) == (1, True), failed.stderr
    host1.run("iptables -D INPUT -s 198.18.2.3 -p tcp --dport 6783 -m length --length 80: -j DROP")
    assert "weave script" in host3.run("weave version")
    assert host2.address in host3.run("curl -s 127.0.0.1:6784/status/targets")
    assert host3.run("systemctl is-enabled weave; systemctl is-active weave").split() == ["enabled", "active"]
    network.check_addresses()
    network.check_reachable("p3", ["p1", "p2"])

    for host, line in ((host2, "Loading the agent"), (host3, "Stopping Weave Net")):
        kill = f"while read text; do [ \"$text\" != '{line}' ] || {{ sleep 0.1; kill -9 $(cat /run/pid); }}; done"
        host.run(f"sh -c 'echo $$ >/run/pid; exec {network.weave} import' 2>&1 | {kill}")
        network.wait_for(host, f"{network.weave} import 2>&1", "This host is migrated")
    network.migrate(host1, "--finish")
    check_carried_over(network)


def test_revert_returns_all_migrated_hosts_to_weave_net(network: Network) -> None:
    host1, host2, host3 = network.hosts
    populate(network)
    network.migrate(host1, "--first")
    network.migrate(host2)
    # The address that host2's router would allocate next is taken on host1.
    first, _, last = network.address("n2").rpartition(".")
    network.start(host1, "crossed", f"-e WEAVE_CIDR=ip:{first}.{int(last) + 2}/12")
    network.start(host2, "new")
    network.migrate(host3)
    with network.watched_names(PROBED):
        on_all(network.hosts, lambda host: network.migrate(host, "--revert"))
    assert host3.run("systemctl is-active weave") == "active"
    for host in network.hosts:
        assert "weave script" in host.run("weave version")
    start_everywhere(network, "x")
    network.check_reachable("new", ["crossed", "p3"])
    check_carried_over(network)
    assert "weave-gateway" not in host1.run("docker ps -a")
    reboot(network, host2)
    assert "weaver" in host2.run("docker ps --no-trunc")
    network.forget(host3)
    host3.run("systemctl restart docker")
    network.wait_for(host3, "docker exec p3 ip addr", r"inet 10\.")
    network.wait_for(host3, "curl -s 127.0.0.1:6784/status", r"\(2 established")
    network.migrate(host3, "--first")
    start_everywhere(network, "y")
