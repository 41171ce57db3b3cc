"""Tests the container lifecycle on the newest Docker: recreation, updates, bypassing the proxy, and power failure."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support import debian_root
from tests.support import download_cache as cache
from tests.support.busybox import IMAGE
from tests.support.docker_host import PROXY, DockerHost, eventually
from tests.support.root_host import shipped_python

SLEEPING = (IMAGE, "sleep", "1000")
CREATE = """
import sys
from adapters.shared.http_client import exchange
status, body = exchange(sys.argv[1], "POST", sys.argv[2], sys.stdin.buffer.read(), "application/json", timeout_s=60)
assert status == 201, body
"""


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    try:
        root = debian_root.newest_docker()
        python = shipped_python()
    except cache.UnavailableError as error:
        pytest.skip(f"NOTHING IS TESTED WITH THE NEWEST DOCKER: {error}")
    with DockerHost(root, python, tmp_path_factory.mktemp("lives")) as host:
        host("weave", "launch")
        yield host


@pytest.fixture
def host(launched: DockerHost) -> Iterator[DockerHost]:
    yield launched
    launched("docker", "rm", "-f", *launched("docker", "ps", "-aq").split() or ["none"])


def can_ping(host: DockerHost, container: str, name: str) -> bool:
    return host.try_run("docker", "exec", container, "ping", "-c1", "-W2", name).returncode == 0


def settings(inspected: dict[str, Any]) -> Any:
    """Return the settings from `docker inspect` output, with the container ID masked."""
    text = json.dumps([inspected[name] for name in ("Path", "Args", "Config", "HostConfig", "Mounts")])
    return json.loads(text.replace(inspected["Id"][:12], "ID"))


@pytest.mark.nightly("the doctor's advice, which unit tests also check")
def test_doctor_reports_a_running_container_whose_interface_is_gone(host: DockerHost) -> None:
    host("docker", "run", "-d", "--name=cut", "--net=weave", *SLEEPING)
    netns = host("docker", "inspect", "-f", "--net=/proc/{{.State.Pid}}/ns/net", "cut")
    host("nsenter", netns, "ip", "link", "del", "ethwe0")
    eventually(lambda: "detached cut (" in host("cat", "/run/weave/weave.log"))
    doctor = host.try_run("weave", "doctor")
    assert (doctor.returncode, "run 'docker restart cut'" in doctor.stdout) == (1, True)


def test_replica_leaves_its_name_when_docker_shuts_down(host: DockerHost) -> None:
    def lookup() -> str:
        return host.try_run("weave", "dns-lookup", "--wait", "--timeout=0", "slow").stdout

    # Its first process ignores the stop signal, so it runs until the test kills it.
    host("docker", "run", "-d", "--name=slow", "--net=weave", "--stop-timeout=600", *SLEEPING)
    pid = host("docker", "inspect", "-f", "{{.State.Pid}}", "slow")
    eventually(lookup)
    with ThreadPoolExecutor(1) as pool:
        stopping = pool.submit(host.stop_docker)
        try:
            eventually(lambda: not lookup())
            assert host("weave", "dns-lookup", "slow"), "it is still attached"
        finally:
            host("sh", "-c", f"kill -KILL {pid}")
            stopping.result()
            host.start_docker()


def test_inspect_through_the_proxy_hides_the_proxys_changes(host: DockerHost) -> None:
    for number, args in enumerate(((), ("--entrypoint=sh", "--dns=127.0.0.9", "-v/tmp:/t", "-la=b", "-hown"))):
        plain = host("docker", "create", *args, *SLEEPING)
        via_proxy = host.proxied("create", f"--name=web{number}", *args, *SLEEPING)
        actual, expected = map(settings, json.loads(host.proxied("inspect", via_proxy, plain)))
        assert actual == expected


def test_container_recreated_from_inspect_uses_the_new_image_and_hostname(host: DockerHost) -> None:
    for version in "12":
        file = f'FROM {IMAGE}\nENTRYPOINT ["sh", "-c", "echo {version} $(hostname -f)"]\n'
        host("env", f"DOCKER_HOST={PROXY}", "docker", "buildx", "build", f"-tapp:{version}", "-", data=file.encode())
    host.proxied("create", "--name=app", "app:1")
    image = json.loads(host("docker", "inspect", "app:1"))[0]["Config"]
    for name, socket in (("hidden", PROXY), ("brought", "unix:///run/docker.sock")):
        (old,) = json.loads(host("docker", "-H", socket, "inspect", "app"))
        # As Watchtower does it.
        config = {key: value for key, value in old["Config"].items() if value != image.get(key)}
        body = json.dumps({**config, "Image": "app:2", "HostConfig": old["HostConfig"]})
        host("python3", "-c", CREATE, PROXY, f"/containers/create?name={name}", data=body.encode())
        assert host.proxied("start", "-a", name) == f"2 {name}.weave.local"


def test_static_address_survives_compose_recreate_and_a_conflict_is_logged(host: DockerHost) -> None:
    fixed = "WEAVE_CIDR=10.32.7.7/12"
    service = {"image": IMAGE, "network_mode": "bridge", "stop_signal": "SIGKILL", "environment": [fixed]}
    for command in ("sleep 1000", "sleep 1001"):
        file = json.dumps({"services": {"db": {**service, "command": command}}})
        host("docker", "-H", PROXY, "compose", "-p", "shop", "-f", "-", "up", "-d", data=file.encode())
        assert "10.32.7.7/12" in host("weave", "ps", "shop-db-1")
    host("docker", "stop", "shop-db-1")
    host.proxied("run", "-d", "-e", fixed, *SLEEPING)
    host("docker", "start", "shop-db-1")
    assert host("docker", "wait", "shop-db-1") == "137"
    assert "10.32.7.7 is already owned" in host.try_run("docker", "logs", "shop-db-1").stderr


def test_container_on_a_docker_network_too_resolves_names_on_both_networks(host: DockerHost) -> None:
    host("docker", "network", "create", "own")
    host("docker", "run", "-d", "--net=own", "--name=inner", *SLEEPING)
    host.proxied("run", "-d", "--name=web", *SLEEPING)
    host("docker", "network", "connect", "own", "web")
    eventually(lambda: can_ping(host, "web", "inner"))
    host.proxied("run", "-d", "--name=outer", *SLEEPING)
    eventually(lambda: can_ping(host, "web", "outer"))
    assert "network own, which weavenet does not manage" in host("weave", "why", "inner")


def test_docker_29_client_works_through_the_proxy(host: DockerHost) -> None:
    args = ("micromamba", "create", "--yes", "--quiet", "--override-channels", "-c", "conda-forge", "docker-cli=29")
    try:
        with cache.locked("docker-cli"):
            prefix = cache.made("docker-cli", "29", lambda path: cache.run(*args, "-p", path / "env", what="Docker 29"))
    except cache.UnavailableError as error:
        pytest.skip(f"THE CLIENT OF DOCKER 29 IS NOT TESTED: {error}")
    host("sh", "-c", "cat >/tmp/docker && chmod +x /tmp/docker", data=(prefix / "env/bin/docker").read_bytes())
    client = ("/tmp/docker", "-H", PROXY)
    assert host(*client, "version", "-f", "{{.Client.Version}}").startswith("29.")
    host(*client, "run", "-d", "--name=web", *SLEEPING)
    host(*client, "run", "--rm", IMAGE, "ping", "-c1", "-w60", "web")
    assert host(*client, "exec", "-i", "web", "sh", data=b"hostname") == "web"
    assert host(*client, "inspect", "-f", "{{.Path}}", "web") == "sleep"


def test_containers_that_bypass_the_proxy_are_attached_with_all_containers(host: DockerHost) -> None:
    host.proxied("run", "-d", "--name=web", *SLEEPING)
    host("docker", "run", "-d", "--name=lost", *SLEEPING)
    assert "'weave attach lost'" in host("weave", "why", "lost")
    assert json.loads(host("weave", "why", "--json", "lost"))["kind"] == "container"
    host("weave", "stop")
    assert host.dns_servers("web") == host.dns_servers("lost"), (
        "the host's DNS servers are used while the agent is stopped"
    )
    host("docker", "run", "--rm", f"-v{PROXY.removeprefix('unix://')}:/socket", IMAGE, "hostname")
    host("weave", "launch", "--all-containers")
    for name, option in (("closed", "--net=none"), ("declined", "-eWEAVE_CIDR=none"), ("new", "--read-only")):
        host("docker", "run", "-d", f"--name={name}", option, *SLEEPING)
    eventually(lambda: can_ping(host, "new", "lost") and can_ping(host, "lost", "web") and can_ping(host, "web", "new"))
    host("docker", "rename", "new", "renamed")
    host("docker", "restart", "-t0", "lost")
    eventually(lambda: can_ping(host, "lost", "renamed"))
    assert host.try_run("weave", "ps", "closed", "declined").stdout == ""
    conflicting = host("docker", "run", "-d", f"-eWEAVE_CIDR={host('weave', 'ps', 'web').split()[-1]}", *SLEEPING)
    eventually(lambda: "already owned" in host.try_run("docker", "logs", conflicting).stderr)
    host("docker", "kill", "web")
    eventually(lambda: "10.32." in host.try_run("weave", "ps", conflicting).stdout)


def test_agent_starts_containers_whose_restart_failed_but_not_stopped_ones(host: DockerHost) -> None:
    policies = {"always": "always", "unless": "unless-stopped", "stopped": "unless-stopped", "once": "no"}
    for name, policy in policies.items():
        host("docker", "run", "-d", "--net=weave", "--stop-timeout=0", f"--restart={policy}", "--name", name, *SLEEPING)
    host("docker", "stop", "stopped")
    host.stop_docker()
    host("sh", "-c", "read pid _ </run/weave/weave.pid; kill -KILL $pid")
    host.start_docker()
    assert host.running() == []
    host("weave", "launch")
    eventually(lambda: len(host.running()) >= 2 and can_ping(host, "always", "unless"))
    assert host.running() == ["always", "unless"]


def test_static_addresses_stay_reserved_after_a_power_failure(host: DockerHost) -> None:
    network = ("--driver=weavemesh", "--ipam-driver=weavemesh", "--subnet=10.40.0.0/24", "few")
    host("docker", "network", "create", *network)
    # These two hold no lease, like containers that were stopped long ago.
    host.proxied("create", "--name=fixed", "-eWEAVE_CIDR=10.40.0.1/24", *SLEEPING)
    host("docker", "create", "--name=plugged", "--net=few", "--ip=10.40.0.2", *SLEEPING)
    host.proxied("run", "-d", "--restart=always", "--name=one", "-eWEAVE_CIDR=net:10.40.0.0/24", *SLEEPING)
    host("docker", "run", "-d", "--restart=always", "--name=two", "--net=few", *SLEEPING)
    host.cut_power()
    host("weave", "launch", "--proxy", "--plugin")
    host.start_docker()
    eventually(lambda: can_ping(host, "one", "two"))
    host.proxied("start", "fixed", "plugged")
    assert host("weave", "ps", "fixed", "plugged").split()[2::3] == ["10.40.0.1/24", "10.40.0.2/24"]
