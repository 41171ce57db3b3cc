"""Tests that a container's ingress set lists its published and exported UDP ports."""

import pytest

from core.containers.description import Endpoint
from core.containers.published_ports import PUBLISHED_MAX, read_ranges, udp_ranges
from core.events import PolicySet, ServiceRemove
from core.kernel.policy_objects import EXPORTED_PORTS, PUBLISHED_PORTS, PolicyPort, PolicyRule
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.services.service_host import Host, export

GATEWAY = Endpoint("docker_gwbridge", has_gateway=True, is_bridge=True)
CLOSED = PolicySet((policy("closed", {"podSelector": {}}),), "anna")


def served(host: DockerHost | Host, container: str, class_id: int) -> list[int]:
    host.settle()
    port = next(it for it in host.kernel.observe() if isinstance(it, PolicyPort) and it.container == container)
    rules = (it for it in host.kernel.policy.values() if isinstance(it, PolicyRule))
    own = [it for it in rules if (it.set_id, it.class_id, it.protocol) == (port.into, class_id, 17)]
    return sorted(number for it in own for number in range(it.port, it.port + (1 << 16 - it.port_bits)))


def test_published_ports_belong_to_their_container_while_it_has_them() -> None:
    host = DockerHost()
    for name in ("game", "other"):
        host.attach(name)
    host.command(CLOSED)
    host.describe("game", endpoints=(GATEWAY,), published_udp=("7001-7005", "9000-9000"))
    assert served(host, "game", PUBLISHED_PORTS) == [7001, 7002, 7003, 7004, 7005, 9000]
    assert served(host, "game", EXPORTED_PORTS) == served(host, "other", PUBLISHED_PORTS) == []
    host.describe("game", endpoints=(GATEWAY,))
    assert served(host, "game", PUBLISHED_PORTS) == []
    assert not [key for key in host.kernel.policy if key[0] == "rule" and key[2] == PUBLISHED_PORTS]


@pytest.mark.parametrize(("protocol", "ports"), [("udp", [7001]), ("tcp", [])])
def test_port_to_which_a_udp_export_forwards_is_listed_until_the_export_is_removed(
    protocol: str, ports: list[int]
) -> None:
    host = Host()
    address = host.attach("game")
    host.attach("other")
    host.run_command(CLOSED)
    host.healthy[f"{address}:7001"] = (address,)
    host.run_command(export("game", f"27015/{protocol}", f"{address}:7001"))
    assert host.endpoints() == [("game", 7001)]
    assert (served(host, "game", EXPORTED_PORTS), served(host, "other", EXPORTED_PORTS)) == (ports, [])
    host.run_command(ServiceRemove("game"))
    assert served(host, "game", EXPORTED_PORTS) == []


def test_all_udp_bindings_are_covered_by_a_limited_number_of_ranges() -> None:
    def ranges(*ports: int, protocol: str = "udp") -> list[tuple[int, int]]:
        return list(read_ranges(udp_ranges(("0.0.0.0", "1", f"{port}/{protocol}") for port in ports)))

    assert ranges(53, protocol="tcp") == []
    assert ranges(*range(10_000, 20_000), 53, 53) == [(53, 53), (10_000, 19_999)]
    scattered = [number * 100 for number in range(1, PUBLISHED_MAX + 1)]
    assert ranges(*scattered, 102) == [(100, 102), *((port, port) for port in scattered[1:])]
    assert list(read_ranges(("", "1", "0-5", "1-65536", "a-b"))) == []
