"""Docker is the oracle for external traffic: a converted project behaves as before, or the command says what changes.

Each test runs a project on Docker's own networks, converts it, and then follows the advice that it has got.
"""

import json
import re
from collections.abc import Iterator

import pytest

from adapters.shared.docker.gateway_bridge import HOST_BINDING, IPV6, MASQUERADE, MTU
from tests.docker.versions.both_dockers import unstarted_host
from tests.docker.versions.newest_docker import pytestmark as requirements
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually

pytestmark = [pytest.mark.nightly("further variants of a Compose project"), requirements]
PUBLIC = "198.18.9.1"
WEB = {"image": IMAGE, "command": ["httpd", "-f", "-h", "/www"], "stop_signal": "SIGKILL"}


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    with unstarted_host("newest", tmp_path_factory.mktemp("gateways")) as host:
        host("ip", "address", "add", PUBLIC, "dev", "lo")
        host("sh", "-ec", "ip link add lan0 up type veth peer name lan1; ip link set lan1 up")
        host("weave", "launch")
        yield host


@pytest.fixture
def host(launched: DockerHost) -> Iterator[DockerHost]:
    yield launched
    shell(launched, "docker compose down; weave compose-up --undo; docker compose down; rm -r /var/lib/shop")


def shell(host: DockerHost, script: str) -> str:
    """Run a script in the project's directory, and return all its output."""
    return host("sh", "-ec", f"exec 2>&1; mkdir -p /var/lib/shop; cd /var/lib/shop; {script}")


def save(host: DockerHost, web: dict, **networks: dict) -> None:
    document = json.dumps({"services": {"web": WEB | web}, "networks": networks})
    host("sh", "-ec", "mkdir -p /var/lib/shop; cat >/var/lib/shop/compose.yaml", data=document.encode())


def convert(host: DockerHost) -> str:
    return shell(host, f"weave compose-up {host.name}")


def restart_docker(host: DockerHost, defaults: dict[str, str]) -> None:
    host.stop_docker()
    host.dockerd_options = tuple(f"--default-network-opt=bridge={key}={value}" for key, value in defaults.items())
    host.start_docker()


def serves(host: DockerHost, port: int) -> bool:
    return host.succeeds("busybox", "timeout", "3", "wget", "-qO-", f"http://{PUBLIC}:{port}/")


def test_vpn_server_is_told_to_masquerade_behind_any_interface(host: DockerHost) -> None:
    def reaches_out(interface: str) -> bool:
        """Connect a client to the server, which masquerades it behind an interface."""
        script = f"""pid=$(docker inspect -f '{{{{.State.Pid}}}}' shop-web-1); server="nsenter -n -t $pid"
            ip netns add phone; trap '$server ip link delete wg0; ip netns delete phone' EXIT
            ip link add wg0 netns $pid type veth peer name eth0 netns phone
            $server sh -ec 'ip addr add 10.8.0.1/24 dev wg0; ip link set wg0 up'
            $server iptables -t nat -A POSTROUTING -s 10.8.0.0/24 -o {interface} -j MASQUERADE
            ip -n phone addr add 10.8.0.2/24 dev eth0; ip -n phone link set eth0 up
            ip -n phone route add default via 10.8.0.1
            nsenter --net=/run/netns/phone ping -c1 -w3 {PUBLIC} >/dev/null && echo yes || echo no"""
        return shell(host, script) == "yes"

    save(host, {"cap_add": ["NET_ADMIN"], "sysctls": ["net.ipv4.ip_forward=1"]})
    shell(host, "docker compose up -d")
    assert reaches_out("eth0")
    advised = re.search(r"no longer uses eth0.* write '(\S+)'", convert(host))[1]
    assert not reaches_out("eth0")
    assert reaches_out(advised)


@pytest.mark.parametrize("driver", ["macvlan", "ipvlan"])
def test_service_on_a_lan_is_told_to_add_a_bridge_for_its_ports(host: DockerHost, driver: str) -> None:
    lan = {"driver": driver, "driver_opts": {"parent": "lan0"}, "ipam": {"config": [{"subnet": "198.18.7.0/24"}]}}
    save(host, {"ports": ["8080:80"], "networks": ["default", "lan"]}, lan=lan)
    if not host.succeeds("sh", "-ec", f"ip link add probe link lan0 type {driver}; ip link delete probe"):
        pytest.skip(f"this kernel has no {driver}")
    shell(host, "docker compose up -d")
    eventually(lambda: serves(host, 8080))
    assert "no longer publishes the ports of web" in convert(host)
    assert not serves(host, 8080)
    bridge = {"ipam": {"config": [{"subnet": "172.30.0.0/24"}]}}
    save(host, {"ports": ["8080:80"], "networks": ["default", "lan", "bridge0"]}, lan=lan, bridge0=bridge)
    assert "no longer publishes" not in convert(host)
    eventually(lambda: serves(host, 8080))


def test_daemons_defaults_hold_after_the_conversion_and_after_a_prune(host: DockerHost) -> None:
    def observe() -> tuple[object, ...]:
        device = re.search(r"dev (\S+)", shell(host, f"docker exec shop-web-1 ip route get {PUBLIC}"))[1]
        address = shell(host, f"docker exec shop-web-1 ip addr show {device}")
        subnet = re.search(r"inet (\d+\.\d+)\.", address)[1]
        is_masqueraded = f"-s {subnet}." in shell(host, "iptables -t nat -S POSTROUTING")
        has_ipv6_route = "default" in shell(host, "docker exec shop-web-1 ip -6 route")
        return (
            re.search(r"mtu (\d+)", address)[1],
            has_ipv6_route,
            is_masqueraded,
            shell(host, "docker port shop-web-1"),
        )

    # Docker's own bridge exists already, unused.
    host("docker", "run", "--rm", "--net=weave", IMAGE, "true")
    restart_docker(host, {HOST_BINDING: "127.0.0.1", IPV6: "true", MTU: "1400", MASQUERADE: "false"})
    try:
        save(host, {"ports": ["8080:80"]})
        shell(host, "docker compose up -d")
        oracle = observe()
        assert oracle == ("1400", True, False, "80/tcp -> 127.0.0.1:8080")
        convert(host)
        assert observe() == oracle
        shell(host, "docker compose down; docker network prune -f; docker compose up -d")
        assert observe() == oracle
        assert "docker_gwbridge" not in host.try_run("weave", "doctor").stdout
    finally:
        shell(host, "docker compose down; docker network rm docker_gwbridge")
        restart_docker(host, {})


def test_advice_for_an_overlapping_range_ends_the_error(host: DockerHost) -> None:
    save(host, {})
    convert(host)
    address = shell(host, "weave dns-lookup --project shop web")
    host("ip", "route", "add", f"{address.rpartition('.')[0]}.128/25", "dev", "lan0")
    start = "docker compose up -d --scale web=2"
    error = shell(host, f"! {start}")
    set_range, down = re.search(r"'(weave set --network-range) CIDR'.* run '(docker compose down)'", error).groups()
    shell(host, f"{set_range} 10.144.0.0/12")
    assert "overlaps" in shell(host, f"! {start}"), "the first step alone does not help"
    shell(host, f"{down}; {start}")
