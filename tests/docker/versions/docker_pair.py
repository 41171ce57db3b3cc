"""Two linked hosts with the oldest or the newest tested Docker, each with an agent, and an external DNS server."""

import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.docker.versions.both_dockers import unstarted_host
from tests.support.docker_host import DockerHost
from tests.support.waiting import eventually_contains

ADDRESSES = ("198.18.9.1", "198.18.9.2")
EXTERNAL, PRIVATE = "198.18.53.1", "198.18.53.2"
"""The DNS server in the hosts' `resolv.conf`, and one for `--dns`. Each host runs both."""
LARGE_COUNT = 300
DNS_SERVER = f"""
import socket, socketserver, sys, threading
def response(query, is_tcp):
    question = query[12 : query.index(0, 12) + 5]
    count = {{b"\\7outside\\7example\\0": 1, b"\\5large\\7example\\0": {LARGE_COUNT}}}.get(question[:-4].lower())
    flags = (0x83 if count and count > 1 and not is_tcp else 0x81, 0x80 if count else 0x83)
    count = count if count and question.endswith(b"\\0\\1\\0\\1") and flags[0] == 0x81 else 0
    first = int.from_bytes(socket.inet_aton(sys.argv[1]))
    records = [bytes.fromhex("c00c 0001 0001 00000001 0004") + (first + at).to_bytes(4) for at in range(count)]
    return query[:2] + bytes((*flags, 0, 1)) + count.to_bytes(2) + bytes(4) + question + b"".join(records)
class Udp(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(response(self.request[0], False), self.client_address)
class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        while size := int.from_bytes(self.rfile.read(2)):
            data = response(self.rfile.read(size), True)
            self.wfile.write(len(data).to_bytes(2) + data)
threading.Thread(target=socketserver.ThreadingTCPServer((sys.argv[1], 53), Tcp).serve_forever).start()
socketserver.UDPServer((sys.argv[1], 53), Udp).serve_forever()
"""
"""Resolves outside.example to its own address, and large.example to more addresses than UDP can carry."""
Pair = tuple[DockerHost, DockerHost]


@contextmanager
def docker_pair(kind: str, directory: Path, *options: str, dockerd_options: Sequence[str] = ()) -> Iterator[Pair]:
    """Run two connected hosts with one of `both_dockers.DOCKERS`, and further launch options."""
    with ExitStack() as stack:
        hosts = []
        for number in (1, 2):
            (home := directory / f"host{number}").mkdir()
            host = unstarted_host(kind, home)
            host.name += f"h{number}"
            host.dockerd_options = tuple(dockerd_options)
            hosts.append(stack.enter_context(host))
        _link(hosts[0], hosts[1])

        def launch(index: int) -> None:
            host = hosts[index]
            _serve_dns(host)
            name = f"--name=7e:00:00:00:00:0{index + 1}"
            host("weave", "launch", name, "--ipalloc-init=consensus=2", *options, ADDRESSES[1 - index])
            eventually_contains(lambda: host("weave", "status", "connections"), "established")

        with ThreadPoolExecutor(2) as pool:
            list(pool.map(launch, (0, 1)))
        yield hosts[0], hosts[1]


def reboot(pair: Pair, index: int) -> None:
    """Cut a host's power, and start its agent and Docker again."""
    cut_power(pair, index)
    pair[index]("weave", "launch", "--resume")
    pair[index].start_docker()


def cut_power(pair: Pair, index: int) -> None:
    """Boot a host again, with its link, but without its agent and Docker."""
    host = pair[index]
    host("ip", "link", "delete", "eth0")
    host.cut_power()
    _link(*pair)
    _serve_dns(host)


def remove_containers(hosts: Sequence[DockerHost]) -> None:
    """Remove all containers, and the networks that tests have created."""
    for host in hosts:
        host.try_run("docker", "rm", "-fv", *host("docker", "ps", "-aq").split())
        networks = host("docker", "network", "ls", "--filter=type=custom", "--format={{.Name}}").split()
        host.try_run(
            "docker", "network", "rm", *(name for name in networks if name not in ("weave", "docker_gwbridge"))
        )


def address_of(host: DockerHost, container: str, network: str = "weave") -> str:
    """Return a container's address on a Docker network."""
    return host(
        "docker", "inspect", "-f", f'{{{{(index .NetworkSettings.Networks "{network}").IPAddress}}}}', container
    )


def _link(first: DockerHost, second: DockerHost) -> None:
    link = f"link add eth0 netns {first.pid} type veth peer name eth0 netns {second.pid}"
    subprocess.run(("ip", *link.split()), check=True)
    for host, address in zip((first, second), ADDRESSES, strict=True):
        host("sh", "-ec", f"ip addr add {address}/30 dev eth0; ip link set eth0 up")


def _serve_dns(host: DockerHost) -> None:
    host("sh", "-ec", f"echo nameserver {EXTERNAL} >/run/resolv.conf")
    host("mount", "--bind", "/run/resolv.conf", "/etc/resolv.conf")
    for server in (EXTERNAL, PRIVATE):
        host("ip", "addr", "add", server, "dev", "lo")
        host.spawn("python3", "-c", DNS_SERVER, server, log=host._directory / "dns.log")
