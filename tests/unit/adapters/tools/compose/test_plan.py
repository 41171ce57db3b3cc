"""Tests the decisions of `weave compose-up`. `tests/docker/versions/test_compose_up.py` runs them."""

import contextlib
from dataclasses import replace

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose.plan import Plan, Request, plan_undo, summary
from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import DockerNetwork, Image
from adapters.tools.compose.steps import (
    AwaitServices,
    CheckDriver,
    CheckFiles,
    FetchImages,
    PrepareGateway,
    PullImages,
    RecordVersion,
    RecreateServices,
    RemoveContainers,
    RemoveNetworks,
    StartServices,
    StopServices,
    WriteFiles,
)
from adapters.tools.compose.stored import applied_fields
from core.defaults import (
    COMPOSE_CONFIG_HASH,
    COMPOSE_PROJECT,
    COMPOSE_SERVICE,
    POSITION_OPTION,
    REPLICATED_LABEL,
    SLOT_SIZE,
)
from tests.unit.adapters.tools.compose.situations import (
    ANONYMOUS,
    BRIDGE,
    CONVERTED,
    HOSTS,
    NAMED,
    VOLUME_HERE,
    after,
    after_0_10,
    bind,
    container,
    copied,
    here,
    on,
    plan,
    shop,
    situation,
)

FIXED = {"ipam": {"config": [{"subnet": "172.22.1.0/24"}]}}
RENAMED = shop(db=None, postgres={"volumes": [NAMED]})
MEDIA = shop(db=bind("/srv/media"), web=bind("/srv/media"))
IMAGES = {"images": {"db": Image("1"), "web": Image("2")}}


def steps(result: Plan, kind: type) -> list:
    return [step for step in result.steps if isinstance(step, kind)]


def positions(words: str, project: Project, **fields: object) -> dict:
    return plan(words, project, **fields).contents.applied.positions["default"]


def test_a_host_without_a_list_runs_the_rest_and_replicas_are_marked() -> None:
    contents = plan("a=web b=web c", shop(cache={})).contents
    assert contents.applied.placement == {"db": ["c"], "web": ["a", "b"], "cache": ["c"]}
    assert contents.services["web"]["labels"] == {REPLICATED_LABEL: "true"}
    assert (contents.services["db"]["scale"], contents.services["db"]["runtime"]) == (0, "runs-on-c")


def test_another_hosts_service_keeps_its_image_unless_it_has_none() -> None:
    services = plan("a= b", shop(web={"image": "", "build": {}})).contents.services
    assert "image" not in services["db"]
    assert services["web"]["image"] == "runs-on-b.invalid/web"


REFUSED = {
    "no stored placement": ("", shop(), {}),
    "last applied: weave compose-up a= b=db,web c=web$": (
        "",
        shop(),
        {"applied": after("a= b=db,web c=web")["applied"]},
    ),
    "no host 'd'": ("a d", shop(), {}),
    "no service 'dbs'": ("a=dbs b", shop(), {}),
    "no host runs web": ("a=db", shop(), {}),
    "not unique": ("a", shop(), {"hosts": [*HOSTS, HOSTS[0]]}),
    "place web,db on the same host": ("a=db b", shop(web={"pid": "service:db"}), {}),
    "mounts of db, which does not run on b": ("a=db,web b=web", shop(web={"volumes_from": ["db:ro"]}), {}),
    "fixed subnet .*: place db,web .* a second network": ("a=db b", shop(FIXED), {}),
    "docker network create": ("a", shop({"external": True}), {}),
    "docker volume create": ("a", shop(volume={"external": True}), {}),
    "no service of shop: blog-db-1": ("a", shop(), BRIDGE | {"containers": [container("db", "blog")]}),
    "a renamed service": ("", shop(db=None), after("a=db b") | here(volume="old")),
    "could start on a host without": ("", shop(db=None), after("b=db a") | on("b", has_data=True)),
    "no longer has db": ("", RENAMED, after("a=db b")),
}


@pytest.mark.parametrize("reason", REFUSED)
def test_what_cannot_work_is_refused_even_with_force(reason: str) -> None:
    words, project, fields = REFUSED[reason]
    with pytest.raises(Failure, match=reason):
        plan(words, project, {"is_forced": True}, **fields)


def test_a_conversion_checks_everything_first_and_blocks_compose_until_it_is_done() -> None:
    containers = [container("db", volume="shop_data"), container("web")]
    result = plan("a=db b", containers=containers, **BRIDGE)
    overrides = ("weave.yaml", "/var/lib/weave-compose/shop.yaml")
    assert result.steps == [
        FetchImages(["db"]),
        CheckFiles(result.contents),
        CheckDriver(),
        PrepareGateway([]),
        WriteFiles(result.contents, is_unfinished=True),
        StopServices(("web", "db")),
        RemoveContainers(["shop-web-1"]),
        RemoveNetworks(["shop_default"]),
        RecreateServices(["db"], overrides),
        WriteFiles(result.contents),
        StartServices({"db": []}, overrides, 300),
        RecordVersion(),
    ]
    assert all(str(step)[0].islower() for step in result.steps)


@pytest.mark.parametrize("files", [after("a=db b"), after_0_10("a=db b")])
def test_a_repeated_command_touches_no_container_and_has_nothing_to_say(files: dict) -> None:
    result = plan("", **here(), **CONVERTED, **IMAGES, **files)
    assert list(map(type, result.steps)) == [CheckFiles, PrepareGateway, WriteFiles, StartServices, RecordVersion]
    assert (result.notes, result.risks) == ([], [])


def test_no_start_only_writes_the_files() -> None:
    result = plan("b=web a", shop(db={}), {"starts": False, "keeps_addresses": False}, **BRIDGE, **here("web"))
    assert list(map(type, result.steps)) == [CheckFiles, CheckDriver, PrepareGateway, WriteFiles, RecordVersion]
    assert "db" not in result.contents.services
    assert "Compose 2.27.1" in result.notes[-2]
    assert "to convert shop_default" in result.notes[-1]


def test_pull_takes_only_this_hosts_published_images_and_wait_comes_last() -> None:
    services = {"local": {"pull_policy": "never"}, "built": {"build": {}}, "unnamed": {"image": "", "build": {}}}
    result = plan("b=db a", shop(**services), {"pulls": True, "waits": True, "timeout_s": 7})
    assert result.steps[:2] == [PullImages(["web"]), PullImages(["built"], may_fail=True)]
    assert result.steps[-1] == AwaitServices(["web", "local", "built", "unnamed"], 7)


def test_an_image_that_each_host_may_build_does_not_count_as_pulled() -> None:
    project = shop(built={"image": "own", "build": {}})
    [start] = steps(plan("b=db a", project, {"pulls": True}), StartServices)
    assert start.pulled == (project.services["web"].image,)


def test_a_renamed_services_container_is_removed_even_after_an_interrupted_run() -> None:
    first = after("a", RENAMED, **here(), **after("a"))
    assert steps(plan("", RENAMED, **here(), **first), RemoveContainers) == [RemoveContainers(["shop-db-1"])]
    assert steps(plan("a", RENAMED, **here(volume="other"), **after("a")), RemoveContainers) == []


def test_a_container_that_has_only_inherited_the_labels_of_its_image_is_not_removed() -> None:
    console = container("web", Config={"Labels": {COMPOSE_PROJECT: "shop", COMPOSE_SERVICE: "web"}})
    assert steps(plan("a=db b", containers=[console]), RemoveContainers) == []


LOGGED = {"logging": {"driver": "syslog", "options": {"syslog-address": "tcp://localhost:1514"}}}
LABELS = {COMPOSE_PROJECT: "shop", COMPOSE_SERVICE: "web", COMPOSE_CONFIG_HASH: "1"}
NOTED = {
    "empty volumes and only this host's files: db": ("a", shop(), {}),
    ANONYMOUS: ("b=db a", shop(), here(volume=ANONYMOUS)),
    "discovery socket": ("a", shop(web=bind("/var/run/docker.sock")), {}),
    "stay local": ("a", shop({"external": True}), BRIDGE),
    "network create --driver weavenet --ipam-driver null": ("a", shop({"external": True}), BRIDGE),
    "no longer has web": ("", shop(web=None), after("b=web a")),
    "no replicas: web": ("a", shop(web={"scale": 0}), {}),
    "ambiguous": ("a=db b", shop(web={"links": ["db:cache"]}, cache={}), {}),
    "db log to a port of web": ("a=db b", shop(db=LOGGED, web={"ports": [{"published": "1514"}]}), {}),
    "web will get new addresses: once that is done, restart the clients": ("a=db b", shop(), after("a")),
    "these variables change: WORD of web;": (
        "a",
        shop(web={"environment": {"WORD": "example", "SAME": "a$$b"}}),
        here("web", volume="", Config={"Labels": LABELS, "Env": ["WORD=real", "SAME=a$b"]}),
    ),
    "no longer sets internal": ("", shop(), after("a") | {"stored_networks": {"default": {"internal": "true"}}}),
    "none of their profiles: web": ("a", Project(shop().config, active=["db"]), {}),
    "web does not wait for db": ("b=db a", shop(db={"scale": 0}, web={"depends_on": {"db": {"condition": ""}}}), {}),
}


@pytest.mark.parametrize("note", NOTED)
def test_differences_from_one_host_are_noted(note: str) -> None:
    words, project, fields = NOTED[note]
    assert note in "\n".join(plan(words, project, **fields).notes)


@pytest.mark.parametrize("fields", [here(volume=ANONYMOUS), VOLUME_HERE])
def test_a_database_that_stays_with_its_data_needs_no_note(fields: dict) -> None:
    assert plan("a", **fields).notes == []


def test_the_upgrade_alone_adds_no_note_on_shared_paths() -> None:
    assert plan("", MEDIA, **here("web", path="/srv/media"), **after_0_10("b=db a", MEDIA)).notes == []


def test_a_service_of_an_inactive_profile_keeps_its_host() -> None:
    project = Project(shop(web=None).config, is_partial=True)
    assert plan("", project, **after("b=web a")).contents.stored.placement == ["b=web", "a"]


def test_endpoints_get_their_position_and_the_aliases_of_links_from_other_hosts() -> None:
    project = shop(web={"links": ["db:sql"]}, cache={"links": ["db:local"]})
    endpoint = plan("b=web a", project).contents.services["db"]["networks"]["default"]
    assert endpoint == {"driver_opts": {POSITION_OPTION: "1"}, "aliases": ["sql"]}


@pytest.mark.parametrize("network", [{"external": True}, {"driver": "weavenet"}])
def test_undo_leaves_the_networks_that_the_user_has_made_span_hosts(network: dict) -> None:
    placed = situation(**CONVERTED, **after("a"))
    assert steps(plan_undo(shop(), placed, Request(), {}), RemoveNetworks) == [RemoveNetworks(["shop_default"])]
    assert steps(plan_undo(shop(network), placed, Request(), {}), RemoveNetworks) == []


@pytest.mark.parametrize("words", ["b=db a", "a b"])
def test_undo_needs_force_while_another_host_runs_a_service(words: str) -> None:
    (risk,) = plan_undo(shop(), situation(**after(words)), Request(), {}).risks
    assert "other hosts run db" in risk.text


def test_undo_in_a_copy_starts_nothing() -> None:
    assert steps(plan_undo(shop(), situation(**copied("a")), Request(), {}), StartServices) == []


@pytest.mark.parametrize(
    ("network", "fields", "expected"),
    [
        ({}, {}, ["web"]),
        ({"driver": "weavemesh"}, {}, ["web"]),
        ({"external": True}, CONVERTED, ["web"]),
        ({"external": True}, BRIDGE, []),
        ({"internal": True}, {}, []),
        (FIXED, {}, []),
    ],
)
def test_ports_without_an_address_depend_on_the_gateway_bridge(network: dict, fields: dict, expected: list) -> None:
    project = shop(network, web={"ports": [{"target": 80}]}, db={"ports": [{"target": 5432, "host_ip": "127.0.0.1"}]})
    assert steps(plan("a", project, **fields), PrepareGateway) == [PrepareGateway(expected)]


def test_a_host_whose_last_service_has_left_the_file_does_not_get_the_rest() -> None:
    assert plan("", shop(web=None), **after("b=web a")).contents.applied.placement == {"db": ["a"]}


def test_a_departed_service_keeps_its_position_and_regains_it() -> None:
    project = shop(api={})
    assert positions("b=db a", project, **after("a")) == {"db": 1, "web": 2, "api": 3}
    assert positions("a", project, **after("b=db a", project, **after("a"))) == {"db": 1, "web": 2, "api": 3}


def test_a_departed_services_position_is_reused_only_to_save_a_slot() -> None:
    full = {f"s{number}": {} for number in range(SLOT_SIZE - 2)}
    found = positions("b=db a", shop(**full, first={}, second={}), **after("a", shop(**full)))
    assert ("db" in found, found["first"], found["second"]) == (False, 1, SLOT_SIZE + 1)


def test_an_image_that_another_hosts_service_builds_is_still_built_here() -> None:
    project = shop(web={"build": {}}, worker={"image": "web"})
    assert "build" not in plan("a=worker b", project).contents.services["web"]


@pytest.mark.parametrize("networks", [BRIDGE["networks"], {}, {"shop_default": DockerNetwork("new", "weavenet", {})}])
def test_containers_are_recreated_wherever_a_conversion_was_interrupted(networks: dict) -> None:
    assert steps(plan("a", networks=networks, **here()), RecreateServices)[0].services == ["db"]


def test_a_move_from_an_unreachable_host_says_what_to_do_on_its_return() -> None:
    fields = after("b=web a") | {"hosts": [HOSTS[0], replace(HOSTS[1], is_connected=False)]}
    assert "Not connected: b." in list(summary(plan("a", **fields), situation(**fields), Request(["a"])))[-1]


@pytest.mark.parametrize(
    ("words", "command"), [("a=db b", "compose-up a=db b"), ("b=db a", "compose-up --force b=db a")]
)
def test_other_hosts_are_told_to_force_only_a_move(words: str, command: str) -> None:
    fields = here(volume="other") | on("c", "web", is_on_network=False)
    request = Request([words], is_forced=True)
    *hosts, _, last = summary(plan(words, request={"is_forced": True}, **fields), situation(**fields), request)
    assert (len(hosts), last) == (2, f"  weave {command}")


def test_a_dry_run_hands_out_no_force_that_the_user_has_not_typed() -> None:
    *_, last = summary(plan("b=db a", **here()), situation(**here()), Request(["b=db", "a"]))
    assert last == "  weave compose-up b=db a"


@pytest.mark.parametrize(
    ("words", "db_on", "target", "last_line"),
    [
        ("b=db a", "b", "", "  weave compose-up b=db a"),
        ("b=db a", "b", "b", "a (this host): web"),
        ("", "b", "", "a (this host): web"),
        ("", "c", "", "db runs on c, so this host may have missed a move"),
        ("b=db a", "c", "", "db runs on c, so this host may have missed a move"),
    ],
)
def test_other_hosts_are_not_told_to_apply_a_placement_that_may_be_outdated(
    words: str, db_on: str, target: str, last_line: str
) -> None:
    fields = after("b=db a") | on(db_on)
    *_, last = summary(plan(words, **fields), situation(**fields), Request(words.split()), target=target)
    assert last.startswith(last_line)


def test_first_run_after_a_file_without_records_of_data_writes_them() -> None:
    applied = plan("", **VOLUME_HERE, **after_0_10("a")).contents.applied
    assert list(applied_fields(applied)["data"]) == ["db"]


@pytest.mark.parametrize(
    ("words", "driver", "key", "is_refused"),
    [
        ("a", "weavenet", "", True),
        ("a", "weavenet", "other", True),
        ("a", "weavenet", "default", False),
        ("a", "bridge", "", False),
        ("a= b", "weavenet", "", False),
    ],
)
def test_a_network_that_compose_would_reject_is_refused(words: str, driver: str, key: str, is_refused: bool) -> None:
    networks = {"shop_default": DockerNetwork("old", driver, {}, key)}
    with pytest.raises(Failure, match="'external: true'") if is_refused else contextlib.nullcontext():
        plan(words, networks=networks)
