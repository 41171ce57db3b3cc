"""Migration from Weave Net's default, the fast datapath with IPsec, on whole machines with the Debian package."""

from pathlib import Path

import debian_package
import pytest
from architectures import AMD64

from tests.machines.debian_image import debian_image
from tests.machines.virtual_machine import virtual_machines, why_unavailable
from tests.migration.network import NEEDS_WEAVE_NET, SCRIPT, Network, on_all
from tests.support.timeouts import EMULATION_TIMEOUT_S

WHY_NOT = why_unavailable()
pytestmark = [NEEDS_WEAVE_NET, pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)]
PREPARE = """
set -e
systemctl stop docker.socket docker; nft flush ruleset
update-alternatives --set iptables /usr/sbin/iptables-legacy
systemctl start docker
DEBIAN_FRONTEND=noninteractive apt-get install -y ./weavenet_*.deb
"""
"""Weave Net's image has only the legacy backend of iptables, so its hosts must use that one."""
FASTDP = r"established encrypted +fastdp"


def test_live_migration_from_weave_net_fastdp_with_ipsec(tmp_path: Path) -> None:
    package, image = debian_package.build(tmp_path, AMD64), debian_image("bookworm")
    with virtual_machines(image, image) as hosts:
        host1, host2 = hosts
        network = Network(hosts, "/usr/bin/weave", EMULATION_TIMEOUT_S / 3)
        on_all(hosts, lambda host: (host.upload(package), host.run(PREPARE)))
        network.launch_weave_net()
        network.wait_for(host1, "curl -s 127.0.0.1:6784/status/connections", FASTDP)
        on_all(hosts, lambda host: network.start(host, f"p{host.name[-1]}", "--restart=always"))
        host2.run(f"{SCRIPT} expose -h host2.weave.local")

        # More frequent probes would take all of an emulated CPU.
        with network.probed(("p1", "p2"), interval_s=3) as pauses:
            print(network.migrate(host1, "--first"))
            network.check_reachable("p1", ["p2"])
            print(network.migrate(host2))
            network.wait_for(host1, "curl -s 127.0.0.1:6784/status/connections", FASTDP)
        print(pauses)
        network.check_addresses()
        network.wait_for(host1, "docker exec p1 ping -c1 -W2 host2.weave.local", "bytes from")
        network.migrate(host1, "--finish")
        print(network.migrate(host2, "--clean"))
        assert "datapath" not in host2.run("ip link")
        assert "WEAVE" not in host2.run("iptables-save")
        assert "mark 0x20000/0x20000" not in host2.run("ip xfrm policy")

        network.forget(host1)
        host1.reboot()
        network.wait_for(host1, "docker exec p1 ip addr", r"inet 10\.")
        network.remember(host1, "p1")
        network.check_reachable("p2", ["p1"])
        assert "weaver" not in host1.run("docker ps --no-trunc")
