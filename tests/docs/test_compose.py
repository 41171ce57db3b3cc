"""Runs the Compose guide on the tutorial's hosts, with real Docker, Compose, databases, Traefik, a registry and SSH.

The tests share the machines. Each begins as the guide's pages do, with a freshly spread project.
"""

import configparser
import shlex
import tomllib
from collections.abc import Iterator
from dataclasses import replace

import pytest
import yaml

from tests.docs import proxy_images
from tests.docs.compose_guide import LAPTOP, RECIPES, Guide, blocks, compose_guide
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.examples import FENCE
from tests.docs.home_network import ADDRESSES, SERVER
from tests.support import conda_forge
from tests.support.docker_host import eventually
from tests.support.download_cache import UnavailableError

pytestmark = [pytest.mark.nightly("a long guide"), *requirements]
SPREADING, UPDATES, STORAGE = "compose.md", "compose-update.md", "compose-storage.md"
SPREAD, FIXED_SUBNET = "Spread a project", "Spread a project with a fixed subnet"
REMOVE, UNINSTALLED = "Remove a project", "Remove a placement without weavenet"
SSH, TOOLS = "Reach hosts behind NAT with SSH", "Run a project from other tools"
BACK_UP, RESTORE = "Back up a database", "Restore the database on another host"
INTRODUCTION = ""
ORDER = "docker exec shop-db-1 redis-cli get order"
RELEASE = "docker exec shop-web-1 wget -qO- http://127.0.0.1/"
CONTAINERS = "docker ps -a --format '{{.Names}} {{.State}}'"
DEPLOYED = """== home1
ready or completed: db, migrate
== home2
ready or completed: web
== vps
ready or completed: web
"""
"""What `deploy.sh` prints for a good release, before the line that the page shows."""


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guide]:
    with compose_guide(tmp_path_factory.mktemp("guide")) as guide:
        yield guide


@pytest.fixture
def guide(machines: Guide) -> Guide:
    machines.start_over()
    machines.follow(SPREADING, SPREAD)
    return machines


@pytest.fixture(scope="module")
def with_postgres(machines: Guide) -> Guide:
    machines.publish_postgres()
    return machines


@pytest.fixture
def orders(with_postgres: Guide) -> Guide:
    with_postgres.start_over()
    with_postgres.follow(RECIPES, "Create a project with PostgreSQL")
    return with_postgres


def serving(release: str) -> str:
    """Return the script of a web server whose page names its release."""
    return f"echo {release} >/www/index.html; trap exit TERM; httpd -f -p 80 -h /www & wait"


def test_a_database_keeps_its_data_through_a_failed_backup_a_restore_and_a_move(guide: Guide) -> None:
    home1 = guide.shells["home1"]
    assert home1.run(ORDER) == "teapot", "the data from before the project was spread"
    guide.follow(STORAGE, INTRODUCTION, BACK_UP, "Restore a database")
    eventually(lambda: home1.run(ORDER, is_strict=False) == "teapot")
    guide.follow(STORAGE, "Move a service with its data")
    assert home1.run(CONTAINERS) == ""
    home1.run("grep -q mistake replaced-*.rdb")

    # The database has left this host, so its backup job fails.
    assert "not running" in home1.run(blocks(STORAGE, BACK_UP)[0].text, is_strict=False)
    home1.run("grep -q teapot backup.rdb")


def test_traefik_publishes_a_project_of_another_host_and_monitoring_names_a_stopped_service(guide: Guide) -> None:
    guide.follow("monitoring.md", "Check a Compose project", "Uptime monitors", "Prometheus and Grafana")
    guide.follow("reverse-proxy.md", "Share the labels", "Publish Compose projects with Traefik")
    guide.follow(RECIPES.with_name("traefik.md"), "Check the converted network")


def test_projects_with_a_fixed_subnet_or_a_cluster_are_spread_and_one_returns_to_a_host(guide: Guide) -> None:
    guide.follow(RECIPES, "Create a project with a fixed subnet")
    guide.follow(SPREADING, FIXED_SUBNET)
    guide.follow(RECIPES, "Check the fixed address", "Run a cluster")
    guide.follow(SPREADING, without=(SPREAD, FIXED_SUBNET, REMOVE, UNINSTALLED))
    home1 = guide.shells["home1"]
    assert home1.run("docker compose ps --services") == "db\nweb"
    assert home1.run("docker network inspect --format '{{.Driver}}' shop_default") == "bridge"
    eventually(lambda: home1.run(ORDER, is_strict=False) == "teapot")


def test_a_renamed_host_keeps_its_containers(guide: Guide) -> None:
    started = "docker inspect --format '{{.State.StartedAt}}' $(docker ps -q)"
    before = [guide.shells[name].run(started) for name in ADDRESSES]
    try:
        guide.follow(RECIPES, "Rename a host")
        guide.shells["home1"].run("weave compose-up")
        assert [guide.shells[name].run(started) for name in ADDRESSES] == before
    finally:
        guide.network.hosts["home1"]("weave", "set", "--unset", "nickname")


def test_the_ssh_loop_updates_hosts_behind_a_nat_and_stops_at_a_bad_release(guide: Guide) -> None:
    laptop, home2, server = (guide.shells[name] for name in (LAPTOP, "home2", SERVER))
    laptop.run(f"if ssh -o ConnectTimeout=1 {ADDRESSES['home1']} true; then echo 'the NAT is open'; false; fi")
    guide.release("nginx:alpine", serving("second"))
    for example in blocks(UPDATES, without=(TOOLS,)):
        adds_migration = example.section == "Change the Compose file" and "weave compose-up" in example.text
        expected_output = example.expected_output
        if adds_migration:
            assert home2.run(RELEASE) == "second" != server.run(RELEASE)
        elif example.fails:
            assert home2.run(RELEASE) == server.run(RELEASE) == "third"
            guide.release("nginx:alpine", "trap exit TERM; sleep 9999 & wait")
        elif "sh deploy.sh" in example.text:
            guide.release("nginx:alpine", serving("third"))
            expected_output = f"{DEPLOYED}{expected_output}"
        guide.run(UPDATES, replace(example, expected_output=expected_output))
        if adds_migration:
            guide.follow(RECIPES, "Check the completed migration")
        elif example.fails:
            guide.follow(RECIPES, "Check the replicas after a bad release", "Read the logs of all hosts")
    assert server.run(RELEASE) == "third"
    assert guide.shells["home1"].run("docker exec shop-db-1 redis-cli get schema") == "2"

    guide.release("nginx:alpine", serving("repaired"))
    laptop.run("sh deploy.sh")
    assert home2.run(RELEASE) == server.run(RELEASE) == "repaired"


def test_the_forms_for_other_tools_start_only_the_services_of_their_host(guide: Guide) -> None:
    try:
        ansible = conda_forge.programs("ansible", ("ansible=12",))
    except UnavailableError as error:
        pytest.skip(f"THE FORMS FOR OTHER TOOLS ARE NOT TESTED: {error}")
    guide.shells[LAPTOP].run(f"PATH={ansible}:$PATH; export LC_ALL=C.UTF-8")
    guide.follow(UPDATES, SSH, TOOLS)
    guide.follow(RECIPES, "Configure other tools")
    home2 = guide.shells["home2"]
    for form in (_as_systemd, _as_komodo, _as_portainer, _as_dockge):
        home2.run("docker compose down")
        home2.run(f"(cd /; {form(guide)})")
        assert home2.run(CONTAINERS) == "shop-web-1 running", form.__name__
        home2.run("until docker exec shop-web-1 ping -c 1 db; do sleep 0.5; done")
    guide.follow(RECIPES, "Repair a bypassed placement")
    health = "curl -s 'http://127.0.0.1:6784/healthz?project=shop&level=warning'"
    eventually(lambda: '"healthy": true' in guide.shells[SERVER].run(health))
    assert home2.run(CONTAINERS) == "shop-web-1 running"


def test_a_removed_project_leaves_only_its_volume(guide: Guide) -> None:
    guide.follow(SPREADING, REMOVE)
    assert guide.shells["home1"].run(f"{CONTAINERS}; ls /var/lib/weave-compose; docker volume ls -q") == "shop_data"
    eventually(lambda: "shop" not in guide.shells[SERVER].run("weave ls --projects; weave doctor || :"))


# The remaining tests come last, because a failure may leave a host down.


def test_a_project_keeps_its_data_after_weavenet_is_gone(guide: Guide) -> None:
    home1 = guide.shells["home1"]
    output = home1.run("weave reset")
    try:
        assert output.index("sh /var/lib/weave-compose/shop.sh") < output.index("was disconnected")
        guide.follow(SPREADING, UNINSTALLED)
        eventually(lambda: home1.run(ORDER, is_strict=False) == "teapot")
        assert home1.run(f"ls; {CONTAINERS}") == "compose.yaml\nshop-db-1 running"
    finally:
        guide.join("home1")


def test_no_client_meets_an_empty_database_after_the_loss_of_its_host(orders: Guide) -> None:
    orders.network.shut_down("home1")
    orders.follow(STORAGE, RESTORE)
    assert _counts_that_the_client_saw(orders) == {"1000"}
    orders.boot("home1")
    orders.shells["home1"].run("settled")
    orders.follow(STORAGE, "If the lost host returns")
    assert orders.shells["home1"].run(f"{CONTAINERS}; docker volume ls -q") == "orders_data"


def test_no_client_meets_an_empty_database_after_its_host_is_reinstalled(orders: Guide) -> None:
    orders.network.shut_down("home1")
    orders.reinstall("home1")
    orders.follow(STORAGE, "If the lost host is reinstalled")
    refusal = orders.shells["home1"].run("! weave compose-up")
    assert "to home1 without its data: volume orders_data" in refusal

    _, stop, restore, start, _, check = blocks(STORAGE, RESTORE)
    orders.run(STORAGE, stop)
    for step, hosts in ((restore, ("home1",)), (start, ("home1", "home2", SERVER))):
        orders.run(STORAGE, replace(step, locations=hosts, text=step.text.replace(" home2=db vps=app", "")))
    orders.run(STORAGE, check)
    assert _counts_that_the_client_saw(orders) == {"1000"}


def test_a_host_that_rejoins_under_a_new_peer_name_needs_no_force(guide: Guide) -> None:
    # This follows the tests that run `weave rmpeer`, which would wait for the vote of the old peer name.
    guide.shells["home1"].run("weave reset")
    guide.join("home1", "--name=7e:00:00:00:00:11")
    for name in ("home1", "home2", SERVER):
        guide.shells[name].run("settled; weave compose-up --wait")
    assert guide.shells["home1"].run(ORDER) == "teapot"
    guide.shells[SERVER].run("docker exec shop-web-1 ping -c 1 db")


def _counts_that_the_client_saw(guide: Guide) -> set[str]:
    """Return the server's responses, including its errors."""
    lines = guide.shells[SERVER].run("docker logs orders-app-1").splitlines()
    return {line for line in lines if line.isdigit() or line.startswith("ERROR")}


def _as_systemd(guide: Guide) -> str:
    """Return the commands with which the recipe's unit starts, stops and starts again."""
    home2, path = guide.shells["home2"], "/etc/systemd/system/shop.service"
    assert home2.run(f"systemd-analyze verify {path}") == ""
    unit = configparser.ConfigParser()
    unit.read_string(home2.run(f"cat {path}"))
    service = unit["Service"]
    commands = (f"env -i {service[key]}" for key in ("ExecStart", "ExecStop", "ExecStart"))
    return "; ".join((f"cd {service['WorkingDirectory']}", *commands))


def _as_komodo(guide: Guide) -> str:
    """Return the commands of a deployment. Source: Komodo, bin/periphery/src/api/compose.rs."""
    config = tomllib.loads(guide.shells[LAPTOP].run("cat stack.toml"))["stack"][0]["config"]
    compose = f"docker compose -p {config['project_name']} -f {' -f '.join(config['file_paths'])}"
    return f"cd {config['run_directory']}; {compose} config; {compose} pull; {compose} up -d"


def _as_portainer(_guide: Guide) -> str:
    """Return commands that start the merged file far from the project's directory."""
    return "mkdir ~/portainer; cd ~/portainer; cp ~/shop-stack.yaml .; docker compose -p shop -f shop-stack.yaml up -d"


def _as_dockge(guide: Guide) -> str:
    """Return commands that run Compose in a container with the recipe's mounts."""
    page = RECIPES.read_text("utf-8")
    (mounts,) = (yaml.safe_load(text)["volumes"] for _, language, text in FENCE.findall(page) if language == "yaml")
    image = proxy_images.image_of(guide.compose)
    guide.network.hosts["home2"]("docker", "import", "-", "manager", data=image)
    options = shlex.join(f"--volume={mount}" for mount in mounts)
    run = f"docker run --rm {options} --workdir /opt/stacks/shop manager /program up -d --remove-orphans"
    return f"mkdir -p /opt/stacks; cp -a ~/shop /opt/stacks; {run}"
