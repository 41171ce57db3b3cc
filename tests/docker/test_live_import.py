"""`weave import` on hosts with systemd and Docker. Recorded responses and a plain bridge stand in for Weave Net.

The recordings are of Weave Net 2.8.1 on three hosts. `tests/migration` runs the same steps against the real one.
"""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.agent.migration.stale_flows import ROUNDS
from tests.docker.systemd_host import NEEDS
from tests.migration.hosts import namespace_hosts
from tests.migration.network import IMAGE, PASSWORD, SCRIPT, Host, Network, add_unit, drop_input, on_all
from tests.support.docker_daemon import pytestmark as needs_docker

NEEDS_PYTHON = pytest.mark.skipif(
    not Path("/usr/bin/python3").exists(), reason="the stand-in for Weave Net needs Debian's python3"
)
pytestmark = [pytest.mark.nightly("a whole migration from Weave Net"), *NEEDS, *needs_docker, NEEDS_PYTHON]
RECORDED = Path(__file__).parent / "weave_net"
CONTAINERS = {"host1": ("p1", "10.32.0.1/12"), "host2": ("p2", "10.44.0.0/12")}
"""As in the recordings."""
ATTACH = """
docker run -d --name {name} --label app={name} --dns 172.17.0.1 --stop-timeout 0 small >/dev/null
pid=$(docker inspect -f '{{{{.State.Pid}}}}' {name})
ip link add weave mtu 1376 up type bridge
ip link add vethwe-bridge mtu 1376 master weave type veth peer name vethwe-pcap
ip link add vethwepl$pid mtu 1376 master weave up type veth peer name ethwe mtu 1376 netns $pid
nsenter -n -t $pid sh -c 'ip addr add {cidr} dev ethwe; ip link set ethwe up'
iptables -t nat -N WEAVE; iptables -t nat -A POSTROUTING -j WEAVE; iptables -A FORWARD -i weave -o weave -j ACCEPT
docker inspect -f '{{{{.Id}}}}' {name}
"""
ROUTER_IMAGE = """
set -e; cd "$(mktemp -d)"; mkdir -p bin home/weave
cp /bin/busybox bin/; ln -s busybox bin/sh; ln -s busybox bin/ip; mv /run/report.json .
{ echo '#!/usr/bin/python3'; cat /run/stand_in_router.py; } >home/weave/weaver; chmod +x home/weave/weaver
python="/usr/bin/python3 $(ldd /usr/bin/python3 | grep -o '/[^ ]*') $(echo /usr/lib/python3.*)"
tar -ch --ignore-failed-read --exclude=test --exclude='config-*' $python . 2>/dev/null |
    docker import -c 'ENTRYPOINT ["/home/weave/weaver"]' -c 'ENV PATH=/bin' - router
"""
OLD_SIDE = """
ip netns add old; pid=$(docker inspect -f '{{.State.Pid}}' weave-gateway)
ip link add old netns $pid type veth peer name ethwe netns old
nsenter -n -t $pid ip link set old master weave up
ip -n old addr add 10.36.0.0/12 dev ethwe; ip -n old link set ethwe up
"""
"""Connects `p3` of the recordings to the gateway's bridge."""
OLD_SCRIPT = f"printf '#!/bin/sh\\nSCRIPT_VERSION=2.9.0\\nexit 1' >{SCRIPT}; chmod +x {SCRIPT}"
ISOLATE_P1 = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: p1}
spec: {podSelector: {matchLabels: {app: p1}}}
"""
GATEWAY = "/var/lib/weave/weave-net/gateway"


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with namespace_hosts(tmp_path, 2) as hosts:
        migration = Network(hosts, "weave")
        on_all(hosts, lambda host: start_stand_in(migration, host, tmp_path))
        yield migration


def start_stand_in(network: Network, host: Host, directory: Path) -> None:
    name, cidr = CONTAINERS[host.name]
    host.run(IMAGE)
    container = host.run("set -e" + ATTACH.format(name=name, cidr=cidr))
    network.remember(host, name)
    report = json.loads((RECORDED / f"report-{host.name}.json").read_text())
    peer_name = report["Router"]["Name"]
    entries = report["DNS"]["Entries"]
    entries[:] = [entry for entry in entries if entry["Hostname"][:2] in ("p1", "p2", "p3", "pr")]
    next(entry for entry in entries if entry["Origin"] == peer_name)["ContainerID"] = container
    if len(network.hosts) == 1:
        report["Router"].update(Peers=[{"Name": peer_name, "NickName": host.name}], Connections=None)
    if host.name == "host2":
        links = [{"Name": peer["Name"], "Address": "", "Established": True} for peer in report["Router"]["Peers"]]
        link = {"Name": "02:00:00:00:00:99", "Address": "198.18.2.1:40000", "Established": True}
        report["Router"]["Peers"][0]["Connections"].append(link)
        links = [{**connection, "Address": "198.18.2.9:6783"} for connection in links]
        report["Router"]["Peers"].append({"Name": link["Name"], "NickName": "weavenet-gateway", "Connections": links})
    (directory / f"{host.name}.json").write_text(json.dumps(report))
    host.upload(directory / f"{host.name}.json", "/run/report.json")
    host.upload(RECORDED / "stand_in_router.py", "/run")
    host.run(ROUTER_IMAGE)
    arguments = shlex.join([*json.loads((RECORDED / "router-arguments.json").read_text()), "--hostname-from-label=n"])
    options = (
        f"--net=host --restart=always --cap-add=NET_ADMIN -e 'WEAVE_PASSWORD={PASSWORD}' -v /etc:/var/run/weave/etc"
    )
    host.run(f"docker run -d --name weave {options} router {arguments}")
    network.wait_for(host, "ss -Hltn", ":6784")


def test_hosts_migrate_one_by_one_while_weave_net_containers_stay_reachable(network: Network) -> None:
    host1, host2 = network.hosts
    assert "begin with 'weave import --first'" in host1.try_run("weave import").stderr
    assert "without --first" in host2.try_run("weave import --first").stderr
    assert "Would adopt p1: 10.32.0.1/12" in network.migrate(host1, "--first --dry-run")
    refusal = host1.try_run(f"mkdir -p {GATEWAY}; touch {GATEWAY}/split; weave import --first").stderr
    assert "divided its range twice" in refusal
    assert host1.run("docker ps --format '{{.Names}}'").split() == ["weave", "p1"]
    network.migrate(host1, "--first")
    assert "weave-gateway" not in host1.run("weave ls 2>&1")
    assert "172.18." not in host1.run("ip route")
    host1.run(f"echo host1 >{GATEWAY}/stopped; set -e{OLD_SIDE}")
    network.wait_for(host1, "docker exec p1 ping -c1 -W2 p3.weave.local", "bytes from 10.36.0.0:")
    network.wait_for_flushes(1)

    drop_input(host2)
    host2.run(f"docker run -d --name sidecar --stop-timeout 0 --net=container:p2 small; {OLD_SCRIPT}")
    add_unit(host2, "overlay", f"Type=oneshot\nRemainAfterExit=yes\nExecStart=true\nExecStop={SCRIPT} stop")
    host2.run("systemctl enable --now overlay")
    assert "the unit overlay.service" in host2.try_run("/usr/local/bin/weave import --dry-run").stderr
    assert "Adopting p2" in host2.run("/usr/local/bin/weave import --force 2>&1")
    assert host2.run(f"systemctl is-enabled overlay; {SCRIPT} bridge-type").split()[0] == "disabled"
    network.wait_for(host2, "iptables -S INPUT", "weave: DNS over tcp")
    network.wait_for_flushes(ROUNDS + 1)
    host1.run(f"echo host1 host2 >{GATEWAY}/stopped")
    network.start(host2, "unnamed", "--label n=new")
    assert network.address("unnamed") == "10.40.0.224", "the lowest address of the ranges that it owned"
    network.check_addresses()
    network.check_reachable("p1", ["p2"])
    network.wait_for(host2, "docker exec p2 ping -c1 -W2 p3.weave.local", "bytes from 10.36.0.0:")
    entries = f"curl -gs --unix-socket {GATEWAY}/api.sock http://gateway/report?format=entries"
    network.wait_for(host1, entries, r"new\.weave\.local")
    network.wait_for(host2, "weave status", r"(?s)Encryption: enabled.*OnWeaveNet: 1 \(host3\)")
    for host in network.hosts:
        assert host.run("docker inspect -f '{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}' weave") == "exited no"
        assert "WEAVE" not in host.run("iptables-save")

    host1.run("docker run -d --name late --stop-timeout 0 --net=weave small")
    assert "containers on other hosts: late." in host1.run("weave import --revert --dry-run 2>&1")

    assert "cannot be removed" in host2.try_run("weave rmpeer weave-net").stderr
    assert "still run Weave Net: host3" in host1.try_run("weave import --finish --dead host3").stderr
    host1.run(f"echo host1 host2 host3 >{GATEWAY}/stopped")
    assert "--finish --dead host3" in host1.try_run("weave import --finish").stderr
    assert "not finished" in host2.try_run("weave import --clean").stderr
    network.migrate(host1, "--finish --dead host3")
    network.wait_for(host2, "weave dns-lookup printer; weave status ipam | grep -c weave-net", r"\A0")
    assert "weave-gateway" not in host1.run("docker ps -a")
    network.migrate(host2, "--clean")
    assert "weave" not in host2.run("docker ps -a --format '{{.Names}}'")
    network.check_reachable("p2", ["p1"])
    host2.run(f"weave policy apply - <<'EOF'{ISOLATE_P1}EOF")
    network.wait_for(host2, "docker exec p2 ping -c1 -W2 10.32.0.1; :", "100% packet loss")


def test_last_host_of_weave_net_migrates_and_the_lost_ones_must_be_named(tmp_path: Path) -> None:
    with namespace_hosts(tmp_path, 1) as (host,):
        network = Network([host], "weave")
        start_stand_in(network, host, tmp_path)
        assert "This host is migrated" in network.migrate(host, "--first")
        assert "may own addresses and are unreachable" in host.try_run("weave import --finish").stderr
        network.migrate(host, "--finish --dead host2 host3")
        network.start(host, "new")
        network.check_addresses()
        network.check_reachable("new", ["p1"])
