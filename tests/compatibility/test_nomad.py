"""Runs Docker tasks under conda-forge's Nomad, with the manual's settings, on a host without a route to the outside."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.versions.both_dockers import docker_host
from tests.docs.examples import FENCE
from tests.support import conda_forge
from tests.support.busybox import IMAGE, PAGE, busybox_image
from tests.support.docker_host import DockerHost, eventually
from tests.support.download_cache import UnavailableError
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
MANUAL = Path(__file__).parents[2] / "docs/how-to/cni.md"
CLIENT, NETWORK = (text for _, language, text in FENCE.findall(MANUAL.read_text()) if language == "hcl")
ADDRESS = "198.18.77.1"
AGENT = f"""
data_dir = "/var/lib/nomad"
disable_update_check = true
advertise {{ http = "{ADDRESS}" rpc = "{ADDRESS}" serf = "{ADDRESS}" }}
consul {{ auto_advertise = false server_auto_join = false client_auto_join = false }}
server {{ enabled = true bootstrap_expect = 1 heartbeat_grace = "10m" }}
client {{
  enabled = true servers = ["{ADDRESS}"] network_interface = "eth0" cpu_total_compute = 4000
  gc_disk_usage_threshold = 100
  options {{
    "fingerprint.allowlist" = "arch,bridge,cgroup,cni,cpu,host,memory,network,nomad,plugins_cni,signal,storage"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "docker"
  }}
}}
plugin "docker" {{ config {{ infra_image = "pause:1" gc {{ image = false }} }} }}
"""
"""By default, Nomad would look for updates, Consul, Vault and the metadata services of clouds."""
GROUP = """
group "{name}" {{
  {network}
  task "{name}" {{
    driver = "docker"
    kill_signal = "SIGKILL"
    config {{
      image = "{image}"
      args = ["httpd", "-f", "-h", "/www"]
    }}
  }}
}}
"""
GROUPS = {"web": NETWORK, "bridged": 'network { mode = "bridge" }'}


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    """A host that runs one task on weavenet, and one on Nomad's own bridge."""
    try:
        nomad = str(conda_forge.programs("nomad", ("nomad",)) / "nomad")
    except UnavailableError as error:
        pytest.skip(f"NOMAD IS NOT TESTED: {error}")
    directory = tmp_path_factory.mktemp("nomad")
    groups = "".join(GROUP.format(name=name, network=network, image=IMAGE) for name, network in GROUPS.items())
    for name, text in {"agent": AGENT, "client": CLIENT, "job": f'job "shop" {{{groups}}}'}.items():
        (directory / f"{name}.hcl").write_text(text)
    with docker_host("installed", directory) as host:
        host("sh", "-ec", f"ip link add eth0 up type veth; ip link set veth0 up; ip address add {ADDRESS}/24 dev eth0")
        host("sh", "-ec", f"ln -s /usr/lib/cni/* /opt/cni/bin; ln -s {nomad} /usr/bin; weave launch; weave setup-cni")
        host("docker", "import", '--change=CMD ["sleep", "100000"]', "-", "pause:1", data=busybox_image())
        configs = (f"-config={directory}/{name}.hcl" for name in ("agent", "client"))
        host.spawn("env", "CHECKPOINT_DISABLE=1", "nomad", "agent", *configs, log=directory / "nomad.log")
        eventually(lambda: "ready" in host.try_run("nomad", "node", "status").stdout)
        host("nomad", "job", "run", "-detach", f"{directory}/job.hcl")
        eventually(lambda: all(task_of(host, group) for group in GROUPS))
        yield host


def task_of(host: DockerHost, group: str) -> str:
    """Return the name of a group's running container, which ends with the ID of its allocation."""
    return next((name for name in host.running() if name.startswith(f"{group}-")), "")


def test_task_on_nomads_bridge_cannot_reach_the_mesh_port(host: DockerHost) -> None:
    def connects(port: int) -> bool:
        return host.succeeds("docker", "exec", task_of(host, "bridged"), "nc", "-w2", ADDRESS, str(port), "-e", "true")

    assert connects(4646), "Nomad's own port"
    eventually(lambda: not connects(6783))


def test_no_view_advises_attaching_a_task(host: DockerHost) -> None:
    task = task_of(host, "web")
    owner = json.loads(host("docker", "inspect", task))[0]["HostConfig"]["NetworkMode"].partition(":")[2]
    for view in (("ls",), ("doctor",), ("why", task), ("why", owner)):
        result = host.try_run("weave", *view)
        assert "weave attach" not in result.stdout + result.stderr
        assert "not on the network" not in result.stdout + result.stderr


def test_task_is_reachable_and_can_be_named_until_its_job_stops(host: DockerHost) -> None:
    allocation = task_of(host, "web").removeprefix("web-")
    host("weave", "dns-add", allocation, "-h", "web.weave.local")
    assert host("busybox", "wget", "-qO-", f"http://{host('weave', 'dns-lookup', 'web')}") == PAGE.decode().strip()
    host("nomad", "job", "stop", "-detach", "shop")
    try:
        eventually(lambda: allocation not in host("weave", "ps"))
        assert host("weave", "dns-lookup", "web") == ""
    finally:
        host("nomad", "job", "revert", "-detach", "shop", "0")
        eventually(lambda: all(task_of(host, group) for group in GROUPS))
