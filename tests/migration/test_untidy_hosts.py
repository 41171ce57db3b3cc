"""Live migration from the real Weave Net on hosts that are less tidy than those of `test_live.py`."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.ipam.allocation.delayed_release import RELEASE_DELAY_MS
from tests.docker.systemd_host import NEEDS
from tests.migration.hosts import namespace_hosts
from tests.migration.network import (
    NEEDS_WEAVE_NET,
    PASSWORD,
    PROXY,
    SCRIPT,
    Host,
    Network,
    add_unit,
    drop_input,
    on_all,
)

pytestmark = [*NEEDS, NEEDS_WEAVE_NET]
ENVIRONMENT = "WEAVE_NO_FASTDP=1 WEAVE_MTU=1376"
RECEIVER = """
import socket
receiver = socket.socket(type=socket.SOCK_DGRAM)
receiver.bind(("", 5000))
group = socket.inet_aton("239.1.1.1") + socket.inet_aton("10.2.1.2")
receiver.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
while True:
    print(receiver.recv(99).decode(), flush=True)
"""
SENDER = "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'{}', ('239.1.1.1', 5000))"


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with namespace_hosts(tmp_path, 3) as hosts:
        yield Network(hosts, "/usr/local/bin/weave")


def refusal(network: Network, host: Host, flags: str = "") -> str:
    result = host.try_run(f"{network.weave} import {flags}")
    assert result.returncode == 1, result.stderr
    return result.stderr


def advised(text: str, start: str) -> str:
    """Return the last command in a message that begins with `start`."""
    return re.findall(rf"'({start}[^']*)'", text)[-1]


def make_untidy(network: Network) -> None:
    host1, host2, _ = network.hosts
    drop_input(host2)
    network.start(host1, "sender", "-e WEAVE_CIDR=10.2.1.1/24")
    network.start(host2, "receiver", "-e WEAVE_CIDR=10.2.1.2/24")
    host2.run(f"cat >/run/receiver.py <<'END'{RECEIVER}END")
    host2.run(f"setsid -f {network.enter('receiver')} python3 /run/receiver.py >/run/received 2>&1")
    host2.run("docker run -d --name sidecar --stop-timeout 0 --net=container:p2 small")
    network.start(host2, "n2", "--net=weave -h n2.weave.local --dns 172.17.0.1", docker="docker")
    host2.run("docker run -d --name plain --restart=always --stop-timeout 0 --dns 172.17.0.1 small")
    host2.run("docker run -d --name mounter --stop-timeout 0 -v /var/run/weave/weave.sock:/docker.sock small")
    add_unit(host2, "app", f"ExecStart={PROXY} run --rm --name app small\nExecStopPost=docker rm -f app")
    add_unit(host2, "caller", f"Type=oneshot\nExecStart={SCRIPT} dns-lookup p1")
    host2.run("systemctl start app")
    network.wait_for(host1, "docker exec p1 nslookup -type=a app.weave.local", r"Address: 10\.")


def check_multicast(network: Network, word: str) -> None:
    host1, host2, _ = network.hosts
    send = f'{network.enter("sender")} python3 -c "{SENDER.format(word)}"'
    host1.run(f"setsid -f sh -c 'until [ -e /run/{word} ]; do sh /run/send; sleep 0.5; done' >/dev/null 2>&1")
    host1.run(f"cat >/run/send <<'END'\n{send}\nEND")
    network.wait_for(host2, "cat /run/received", word)
    host1.run(f"touch /run/{word}")


def test_untidy_hosts_are_migrated_and_survive_a_restart_and_a_reboot(network: Network) -> None:
    host1, host2, host3 = network.hosts
    network.launch_weave_net(ENVIRONMENT)
    on_all(network.hosts, lambda host: network.start(host, f"p{host.name[-1]}", "--restart=always"))
    make_untidy(network)
    check_multicast(network, "before")
    network.forget(host3)
    host3.power_off()
    host1.run("ss -K dst 198.18.2.3")
    network.wait_for(host1, "curl -s 127.0.0.1:6784/status/ipam", r"host3.*unreachable")

    assert "unreachable: host3" in network.migrate(host1, "--first")
    assert "172.18." not in host1.run("ip route")
    plan = refusal(network, host2, "--dry-run")
    assert re.search(r"(?s)caller\.service.*run --rm --name app.*replaced: mounter.*--force", plan), plan
    assert "Would adopt p2" in plan
    assert "nothing was changed" in refusal(network, host2)
    network.migrate(host2, "--force")
    network.check_addresses()
    check_multicast(network, "after")
    network.wait_for(host2, "docker exec plain nslookup -type=a p1.weave.local", network.address("p1"))
    network.wait_for(host1, "weave dns-lookup app | wc -l", "^0")
    host2.run("systemctl start caller")

    host3.power_on()
    network.wait_for(host3, "curl -s 127.0.0.1:6784/status", "Service: router")
    host1.run(advised(refusal(network, host3), "weave import --connect").replace("ADDRESS", host3.address))
    network.wait_for(host1, "weave status", r"OnWeaveNet: 1 \(host3\)")
    network.wait_for(host3, "docker exec p3 ip addr", r"inet 10\.")
    network.remember(host3, "p3")
    network.migrate(host3)
    network.migrate(host1, "--finish")

    host2.run(f"systemctl restart weave; sleep {RELEASE_DELAY_MS // 1000 + 5}")
    assert f"{network.address('n2')}/" in host2.run("curl -s --unix-socket /run/weave/control.sock http://weave/ip")
    network.check_addresses()
    network.check_reachable("p3", ["p1", "p2", "n2"])
    network.forget(host2)
    host2.reboot()
    network.wait_for(host2, "docker exec plain nslookup -type=a p1.weave.local", network.address("p1"))
    assert "-P INPUT DROP" in host2.run("iptables -S INPUT")


def test_migration_is_completed_after_the_first_host_was_lost(network: Network) -> None:
    """Runs without WEAVE_MTU, so that the last step is needed."""
    host1, host2, host3 = network.hosts
    network.launch_weave_net("WEAVE_NO_FASTDP=1")
    on_all(network.hosts, lambda host: network.start(host, f"p{host.name[-1]}"))
    network.migrate(host1, "--first")
    network.migrate(host2)
    network.forget(host1)
    host1.run("systemctl kill weave; docker kill weave-gateway")
    host1.power_off()
    network.wait_for(host2, "weave import --finish 2>&1", "host1, which is unreachable")
    network.wait_for(host3, f"{network.weave} import --first --dry-run 2>&1", "run 'weave connect ADDRESS'")
    network.migrate(host3, "--first")
    host3.run(f"weave connect {host2.address}")
    network.check_reachable("p2", ["p3"])
    network.wait_for(host2, "weave status", "Gateway: host3")
    network.wait_for(host3, "weave import --finish 2>&1", "--dead host1'")
    output = host3.run(f"{advised(refusal(network, host3, '--finish'), 'weave import --finish')} 2>&1")
    network.wait_for(host2, "weave import --clean 2>&1", "Weave Net is removed")
    for host in (host2, host3):
        host.run(output.splitlines()[-1])
        assert "Encryption: enabled" in host.run("weave status")
    network.wait_for(host2, "ip link show weave", "mtu 1376")
    network.check_reachable("p2", ["p3"])


def test_range_that_was_divided_twice_is_refused_until_it_is_repaired(network: Network) -> None:
    host1, host2, host3 = network.hosts
    network.launch_weave_net(ENVIRONMENT)
    network.start(host1, "p1")
    launch = f"CHECKPOINT_DISABLE=1 {ENVIRONMENT} {SCRIPT} launch --password '{PASSWORD}'"
    host2.run(f"{SCRIPT} reset --force && {launch} --ipalloc-init seed=00:00:00:00:00:01 {host1.address}")
    network.wait_for(host2, "curl -s 127.0.0.1:6784/status/connections", "seeded by different peers")
    for flags in ("--first --dry-run", "--first"):
        assert "divided its range twice" in refusal(network, host2, flags)
    assert "weaver" in host2.run("docker ps --no-trunc")

    host2.run(f"{SCRIPT} reset && {launch} {host1.address} {host3.address}")
    network.wait_for(host2, "curl -s 127.0.0.1:6784/status", r"\(2 established")
    network.start(host2, "p2")
    network.migrate(host2, "--first")
    network.check_reachable("p2", ["p1"])
