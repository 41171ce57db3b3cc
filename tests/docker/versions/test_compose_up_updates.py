"""Tests updates of a placed project: of its images from a real registry, of its file, and of weavenet itself."""

import pytest

from tests.docker.versions.compose_directory import IDLE, OLD_WEAVE, Directory, install_previous, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import ADDRESSES, Pair, address_of
from tests.docker.versions.newest_docker import pytestmark as requirements
from tests.support import debian_root
from tests.support.busybox import IMAGE
from tests.support.docker_host import eventually
from tests.support.download_cache import UnavailableError
from tests.support.releases import PREVIOUS

pytestmark = [pytest.mark.nightly("further variants of a Compose project"), requirements]
REGISTRY = "127.0.0.1:5000"
REGISTRY_CONFIG = "{version: 0.1, storage: {inmemory: {}}, http: {addr: ':5000'}}"
AS_OF_0_11 = r"""busybox sed -i -e '1s/, "claims": .*/}/' -e '/^  directory:/d' -e '/^  peers:/d' -e '/^    wnl/d'"""
"""Removes from the project's files what 0.11.0 did not write."""


@pytest.fixture(scope="module")
def registry(launched: Pair, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Run a registry on the first host. The second has it on loopback too, where Docker needs no TLS."""
    (host, other), log = launched, tmp_path_factory.mktemp("registry") / "log"
    try:
        program = debian_root.registry().read_bytes()
    except UnavailableError as error:
        pytest.skip(f"NO PULL IS TESTED: {error}")
    host("sh", "-ec", "cat >/tmp/registry; chmod +x /tmp/registry", data=program)
    host("sh", "-ec", "cat >/tmp/registry.yml", data=REGISTRY_CONFIG.encode())
    host.spawn("/tmp/registry", "serve", "/tmp/registry.yml", log=log)
    other.spawn("busybox", "nc", "-ll", "-p", "5000", "-e", "busybox", "nc", ADDRESSES[0], "5000", log=log)
    eventually(lambda: other.succeeds("busybox", "wget", "-qO-", f"http://{REGISTRY}/v2/"))


def release(directory: Directory, name: str, script: str) -> None:
    """Publish an image, and leave this host with the one that it had under that name."""
    image = f"{REGISTRY}/{name}:1"
    directory(f"""old=$(docker images -q {image})
        docker commit -c 'CMD ["sh", "-c", "{script}"]' $(docker create --name base {IMAGE} sh) {image}
        docker rm base; docker push -q {image}; docker rmi {image}; [ -z "$old" ] || docker tag $old {image}""")


@pytest.mark.usefixtures("registry")
def test_an_update_pulls_only_this_hosts_images_and_stops_at_a_bad_release(pair: Pair) -> None:
    web = {"image": f"{REGISTRY}/web:1", "stop_signal": "SIGKILL", "restart": "always", "pull_policy": "missing"}
    job = {"image": f"{REGISTRY}/job:1"}
    a = Directory(pair, 0, "app", {"web": web, "job": job, "worker": {"image": f"{REGISTRY}/worker:1"}})
    for name, script in {"web": "echo first; sleep 9999", "job": "true", "worker": "sleep 9999"}.items():
        release(a, name, script)
    a("weave compose-up $B=worker $A")
    release(a, "web", "echo second; sleep 9999")
    assert a("weave compose-up --pull --wait >&2; docker logs app-web-1") == "second"
    assert a(f"docker images -q {REGISTRY}/worker") == ""

    a("docker compose up -d --pull always")
    assert "runs-on-" in a.refusal("docker compose run --rm worker")
    a.try_run("docker compose up -d --scale worker=1")
    assert a("docker ps -aq -f name=worker") == ""

    release(a, "web", "sleep 3; exit 1")
    assert "not ready after 15 s: web " in a.refusal("weave compose-up --pull --wait --timeout 15")
    release(a, "job", "exit 7")
    assert "job has exited with status 7" in a.refusal("weave compose-up --pull --wait")
    assert "no service was changed" in a.refusal("busybox sed -i s/job:1/job:2/ compose.yaml; weave compose-up --pull")


@pytest.mark.usefixtures("registry")
def test_a_pulled_image_waits_for_a_migration_from_the_same_image(pair: Pair) -> None:
    image, completed = f"{REGISTRY}/shop:1", {"condition": "service_completed_successfully"}
    web = {"image": image, "stop_signal": "SIGKILL", "depends_on": {"migrate": completed}}
    a, b = on_both(pair, "shop", {"web": web, "migrate": {"image": image, "command": ["sh", "-c", "true"]}})
    release(a, "shop", "echo first; sleep 9999")
    b("weave compose-up $A=web $B=migrate")
    a("weave compose-up --pull $A=web $B=migrate")

    release(a, "shop", "echo second; sleep 9999")
    refusal = a.refusal("docker compose pull -q web; weave compose-up --timeout 0")
    assert "completed with another image under that tag" in refusal
    assert "Run 'weave compose-up --pull' there" in refusal
    assert a("docker logs shop-web-1") == "first"
    b("weave compose-up --pull")
    assert a("weave compose-up --pull --wait >&2; docker logs shop-web-1") == "second"


def test_a_project_of_the_previous_release_keeps_running_and_survives_a_rename_a_move_and_a_downgrade(
    pair: Pair,
) -> None:
    certificates = IDLE | {"volumes": ["/etc/letsencrypt:/certificates"]}
    services = {"db": IDLE | {"volumes": ["data:/data"]}, "proxy": certificates, "api": IDLE}
    a, b = on_both(pair, "mixed", services, volumes={"data": {}})
    for directory in (a, b):
        install_previous(directory.host, PREVIOUS)
        directory(f"{OLD_WEAVE} compose-up --force $A=db,proxy $B=proxy,api")
    a("docker exec mixed-db-1 sh -c 'echo orders >/data/rows'")
    containers = [directory("docker ps -q") for directory in (a, b)]

    output = a("weave compose-up 2>&1")
    assert ("note:" in output, "forced:" in output) == (False, False)
    # The other host gets the new weave.yaml, and has the old host file and command.
    b.write("weave.yaml", a("cat weave.yaml"))
    b(f"docker compose up -d; {OLD_WEAVE} compose-up; weave compose-up")
    a(f"{OLD_WEAVE} compose-up; weave compose-up")
    assert [directory("docker ps -q") for directory in (a, b)] == containers

    address = address_of(b.host, "mixed-api-1", "mixed_default")
    for directory in (a, b):
        directory("""busybox sed -i 's/"db":/"postgres":/' compose.yaml""")
        assert "neither an image" in directory.refusal("docker compose up -d")
        assert "may be db under a new name" in directory.refusal("weave compose-up $A=proxy,api $B=proxy,postgres")
    for directory in (a, b):
        assert "restart the clients" in directory("weave compose-up $A=postgres,proxy,api $B=proxy 2>&1")
    assert a("docker exec mixed-postgres-1 cat /data/rows") == "orders"
    assert a.host.running() == ["mixed-api-1", "mixed-postgres-1", "mixed-proxy-1"]

    b.write("compose.override.yaml", f"services: {{admin: {IDLE}}}")
    b("weave compose-up $A=postgres,proxy,api $B=proxy,admin")
    assert address_of(b.host, "mixed-admin-1", "mixed_default") != address
    b("weave compose-up $A=postgres,proxy $B=proxy,admin,api")
    assert address_of(b.host, "mixed-api-1", "mixed_default") == address


def test_a_project_whose_files_lack_peer_names_keeps_running_and_repeats_without_force(pair: Pair) -> None:
    services = {"db": IDLE | {"volumes": ["data:/data", "./files:/files"]}, "web": IDLE}
    a, b = on_both(pair, "kept", services, volumes={"data": {}})
    for directory in (a, b):
        directory(f"weave compose-up $A=db $B; {AS_OF_0_11} weave.yaml /var/lib/weave-compose/kept.yaml")
    assert "peers:" not in a("echo orders >files/rows; cat weave.yaml")
    runs = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' $(docker ps -q)"
    before = [directory(runs) for directory in (a, b)]

    for _ in range(2):
        for directory in (a, b):
            assert "note:" not in directory("weave compose-up 2>&1; docker compose up -d")
        assert "peers:" in a("cat weave.yaml") == b("cat weave.yaml")
    assert [directory(runs) for directory in (a, b)] == before


def test_a_second_checkout_is_refused_until_it_has_the_data(pair: Pair) -> None:
    services = {"db": IDLE | {"volumes": ["./data:/data"]}}
    first, second = (Directory(pair, 0, f"{parent}/cloned", services) for parent in ("first", "second"))
    first(f"weave compose-up $A; {AS_OF_0_11} /var/lib/weave-compose/cloned.yaml; echo orders >data/rows")
    assert "/first/cloned/data behind" in second.refusal("weave compose-up $A")
    first("weave compose-up; docker compose down")
    assert "/first/cloned/data behind" in second.refusal("weave compose-up $A")
    second("mv ../../first/cloned/data .; weave compose-up $A")
    assert second("docker exec cloned-db-1 cat /data/rows") == "orders"
