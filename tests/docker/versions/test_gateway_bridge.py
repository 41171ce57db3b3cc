"""A host with a VPN, whose Docker daemon keeps published ports on 127.0.0.1, and has no userland proxy."""

import re
from pathlib import Path

from adapters.shared.docker.gateway_bridge import HOST_BINDING
from tests.docker.versions.both_dockers import unstarted_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.waiting import eventually

PUBLIC = "198.18.9.1"
OPEN = "the published ports of shop are open to other machines"
VPN_WARNING = "--network-range 10.48.0.0/12 contains this host's route 10.56.0.0/16"


def test_advice_of_the_doctor_keeps_ports_local_and_projects_isolated(tmp_path: Path) -> None:
    host = unstarted_host("newest", tmp_path)

    def connects(address: str, port: int, *inside: str) -> bool:
        return host.succeeds(*inside, "busybox", "nc", "-w1", address, str(port), "-e", "true")

    with host:
        host("ip", "address", "add", PUBLIC, "dev", "lo")
        host("ip", "route", "add", "10.56.0.0/16", "dev", "lo", "table", "52")
        assert VPN_WARNING in host.try_run("weave", "launch").stderr
        for name, ports in (("shop", ("-p8080:80", "-p0.0.0.0:8081:80")), ("blog", ())):
            host("docker", "network", "create", "--driver=weavenet", "--ipam-driver=null", name)
            host("docker", "run", "-d", f"--name={name}", f"--net={name}", *ports, IMAGE, "httpd", "-f")
        host("docker", "stop", "-t0", "shop", "blog")
        host.stop_docker()
        host.dockerd_options = (f"--default-network-opt=bridge={HOST_BINDING}=127.0.0.1", "--userland-proxy=false")
        host.start_docker()
        # The plugin does not replace a bridge that is in use.
        host("docker", "run", "-d", "--name=other", "--net=docker_gwbridge", IMAGE, "httpd", "-f")
        host("docker", "start", "shop", "blog")
        eventually(lambda: connects(PUBLIC, 8080), "the open port")
        eventually(lambda: OPEN in host.try_run("weave", "status").stdout, "the warning")
        advice = host.try_run("weave", "doctor").stdout
        assert advice.count(HOST_BINDING) == 1
        host("docker", "rm", "-f", "other")
        assert VPN_WARNING in advice
        host("docker", "stop", "-t0", "shop", "blog")
        host("sh", "-ec", re.search(r"'(docker network rm [^']+)'", advice)[1])
        host("docker", "start", "shop", "blog")
        eventually(lambda: connects("127.0.0.1", 8080), "the local port")
        assert not connects(PUBLIC, 8080)
        eventually(lambda: HOST_BINDING not in host.try_run("weave", "doctor").stdout, "the end of the warning")

        host("docker", "stop", "-t0", "shop", "blog")
        host("sh", "-ec", "docker network rm docker_gwbridge; docker start shop blog")
        assert host("docker", "port", "shop").splitlines().count("80/tcp -> 127.0.0.1:8080") == 1, "as after a prune"

        in_blog = ("docker", "exec", "blog")
        on_bridge = re.search(r"src (\S+)", host("docker", "exec", "shop", "ip", "route", "get", PUBLIC))[1]
        assert connects(on_bridge, 80)
        assert not connects(on_bridge, 80, *in_blog)
        assert not connects(PUBLIC, 8081, *in_blog)
        host("sh", "-ec", re.search(r"iptables -I DOCKER-USER .*", advice)[0])
        eventually(lambda: connects(PUBLIC, 8081, *in_blog), "the published port of another project")
        assert not connects(on_bridge, 80, *in_blog)
