"""Tests the decisions of `weave compose-up`. `tests/docker/versions/test_compose_up.py` runs them."""

from __future__ import annotations

import pytest

from adapters.command.compose.dependencies import COMPLETED, Need, needs_of, why_unobservable, with_dependencies
from adapters.command.compose.plan import Request, outdated, plan_undo, plan_up, publishers, summary
from adapters.command.compose.project import Project, Stored
from adapters.shared.command_line import Failure
from core.defaults import POSITION_OPTION, REPLICATED_LABEL
from tests.unit.adapters.command.compose.situations import FRESH, HOSTS, NAMED, after, container, plan, shop

DB_HERE = {"containers": [container("db")]}
DB_ON_B = {"replicas": {"db": [{"Host": "b", "Name": "shop-db-1", "HasData": True}]}}
BRIDGE = {"networks": {"shop_default": {"Id": "old", "Driver": "bridge"}}}
FIXED = {"ipam": {"config": [{"subnet": "172.22.1.0/24"}]}}
CONVERTED = {"networks": {"shop_default": {"Id": "old", "Driver": "weavenet"}}}
READER = {"volumes": [NAMED | {"read_only": True}]}
SHARED = shop(web=READER)


def bind(source: str) -> dict:
    return {"volumes": [{"type": "bind", "source": source, "target": "/data"}]}


def db_mounting(**mount: object) -> dict:
    return {"containers": [container("db", **mount)]}


def test_a_host_without_a_list_runs_the_rest_and_replicas_are_marked() -> None:
    result = plan("a=web b=web c", shop(cache={}))
    assert result.applied.placement == {"db": ["c"], "web": ["a", "b"], "cache": ["c"]}
    assert result.services["web"]["labels"] == {REPLICATED_LABEL: "true"}
    assert (result.services["db"]["scale"], result.services["db"]["image"]) == (0, "runs-on-c.invalid/db")


REFUSED = {
    "no stored placement": ("", shop(), {}),
    "no host 'd'": ("a d", shop(), {}),
    "no service 'dbs'": ("a=dbs b", shop(), {}),
    "no host runs web": ("a=db", shop(), {}),
    "not unique": ("a", shop(), {"hosts": [*HOSTS, HOSTS[0]]}),
    "place web,db on the same host": ("a=db b", shop(web={"pid": "service:db"}), {}),
    "mounts of db, which does not run on b": ("a=db,web b=web", shop(web={"volumes_from": ["db:ro"]}), {}),
    "fixed subnet .*: place db,web": ("a=db b", shop(FIXED), {}),
    "docker network create": ("a", shop({"external": True}), {}),
    "docker volume create": ("a", shop(volume={"external": True}), {}),
    "no service of shop: blog-db-1": ("a", shop(), BRIDGE | {"containers": [container("db", "blog")]}),
    "a renamed service": ("", shop(db=None), after("a=db b") | db_mounting(volume="old")),
    "no longer has db": ("", shop(db=None, postgres={"volumes": [NAMED]}), after("a=db b")),
}


@pytest.mark.parametrize("reason", REFUSED)
def test_what_cannot_work_is_refused_even_with_force(reason: str) -> None:
    words, project, situation = REFUSED[reason]
    with pytest.raises(Failure, match=reason):
        plan(words, project, force=True, **situation)


RISKY = {
    "a running database": ("b=db a", shop(), DB_HERE),
    "after down": ("b=db a", shop(), {"volumes": ["shop_data"]}),
    "the last placement": ("b=db a", shop(), after("a=db b")),
    "a copy with other arguments": ("a", shop(), {"stored": after("b=db a")["stored"]}),
    "git pull": ("", shop(), after("b=db a") | {"stored": after("a")["stored"]}),
    "a clone that disagrees with the network": ("", shop(), DB_ON_B | {"stored": after("a")["stored"]}),
    "taken over while this host was off": ("", shop(), DB_ON_B | after("a")),
    "another host's record": ("a", shop(db={}), DB_ON_B),
    "the image's volume": ("a b", shop(db={}), {"images": {"db": {"Config": {"Volumes": {"/data": {}}}}}}),
    "a directory of the project": ("b=db a", shop(db=bind("/shop/data")), DB_HERE),
    "an anonymous volume": ("b=db a", shop(db={"volumes": [{"type": "volume", "target": "/data"}]}), DB_HERE),
    "a volume that has left the file": ("b=db a", shop(db={}), db_mounting(volume="old")),
    "a directory that has left the file": ("b=db a", shop(db={}), db_mounting(Driver="", Source="/shop/data")),
    "a clone that leaves the data behind": ("", shop(), DB_HERE | {"stored": after("b=db a")["stored"]}),
    "a duplicate": ("a b", shop(), {}),
    "a dropped duplicate": ("b=db a", shop(), after("a b")),
    "a volume that an edit shares": ("", SHARED, after("a=db b")),
    "another name": ("a", shop(), {"stored": Stored("shop-main")}),
    "not this host": ("b", shop(), {}),
}
HARMLESS = {
    "a service without data": ("a=db b", shop(), {"containers": [container("db"), container("web")]}),
    "a repeated duplicate": ("", shop(), DB_HERE | DB_ON_B | after("a b")),
    "a repeated move": ("", shop(), DB_HERE | DB_ON_B | after("a")),
    "a volume that was parted before": ("", SHARED, after("a=db b", SHARED)),
    "shared storage": ("a", shop(volume={"driver_opts": {"type": "nfs"}}), DB_ON_B),
    "an unused volume of 0.9.0": ("b=db a", shop(), DB_ON_B | {"volumes": ["shop_data"]}),
    "a stored host that is off": ("b=db a", shop(), after("b=db a") | {"hosts": HOSTS[:1]}),
    "a volume of a storage plugin": ("b=db a", shop(volume={"driver": "rclone"}), DB_HERE),
    "mounted shared storage": (
        "b=db a",
        shop(volume={"driver_opts": {"type": "nfs"}}),
        db_mounting(volume="shop_data"),
    ),
    "a volume that all only read": ("b=db a", shop(db=READER, web=READER), db_mounting(volume="shop_data", RW=False)),
    "a replica without data": ("a", shop(), {"replicas": {"web": [{"Host": "b", "Name": "shop-web-1"}]}}),
    "one duplicate fewer elsewhere": ("a b", shop(), after("a b c")),
    "another host's external volume": ("b=db a", shop(volume={"external": True}), {}),
    "a renamed service without data": ("", shop(web=None, app={}), after("a")),
    "a bridge on one host": ("a", shop(FIXED), BRIDGE),
}


@pytest.mark.parametrize("case", RISKY)
def test_what_may_separate_a_service_from_its_data_needs_force(case: str) -> None:
    words, project, situation = RISKY[case]
    with pytest.raises(Failure, match="add --force"):
        plan(words, project, **situation)
    assert plan(words, project, force=True, **situation).applied.placement


@pytest.mark.parametrize("case", HARMLESS)
def test_other_changes_need_no_force(case: str) -> None:
    words, project, situation = HARMLESS[case]
    assert plan(words, project, **situation).here


NOTED = {
    "empty volumes and only this host's files: db": ("a", shop(), {}),
    "f" * 64: ("b=db a", shop(), {"containers": [container("db", volume="f" * 64)]}),
    "/srv/media (db, web)": ("b=db a", shop(db=bind("/srv/media"), web=bind("/srv/media")), {}),
    "discovery socket": ("a", shop(web=bind("/var/run/docker.sock")), {}),
    "stay local": ("a", shop({"external": True}), BRIDGE),
    "no longer has web": ("", shop(web=None), after("b=web a")),
    "no replicas: web": ("a", shop(web={"scale": 0}), {}),
    "ambiguous": ("a=db b", shop(web={"links": ["db:cache"]}, cache={}), {}),
}


@pytest.mark.parametrize("note", NOTED)
def test_differences_from_one_host_are_noted(note: str) -> None:
    words, project, situation = NOTED[note]
    assert note in "\n".join(plan(words, project, force=True, **situation).notes)


@pytest.mark.parametrize("situation", [db_mounting(volume="f" * 64), {"volumes": ["shop_data"]}])
def test_a_database_that_stays_with_its_data_needs_no_note(situation: dict) -> None:
    assert plan("a", **situation).notes == []


def test_a_service_of_an_inactive_profile_keeps_its_host() -> None:
    project = Project(shop(web=None).config, is_partial=True)
    assert plan("", project, **after("b=web a")).stored.placement == ["b=web", "a"]


def test_endpoints_get_their_position_and_the_aliases_of_links_from_other_hosts() -> None:
    project = shop(web={"links": ["db:sql"]}, cache={"links": ["db:local"]})
    endpoint = plan("b=web a", project).services["db"]["networks"]["default"]
    assert endpoint == {"driver_opts": {POSITION_OPTION: "1"}, "aliases": ["sql"]}


def test_an_old_compose_gets_no_positions_and_no_start_leaves_the_bridge() -> None:
    result = plan_up(shop(db={}), FRESH._replace(**BRIDGE), Request(["a"], starts=False, keeps_addresses=False))
    assert result.services == {}
    assert "Compose 2.27.1" in result.notes[0]
    assert "to convert shop_default" in result.notes[1]


@pytest.mark.parametrize("network", [{"external": True}, {"driver": "weavenet"}])
def test_undo_leaves_the_networks_that_the_user_has_made_span_hosts(network: dict) -> None:
    situation = FRESH._replace(**CONVERTED, **after("a"))
    assert plan_undo(shop(), situation, Request()).replaced == ["shop_default"]
    assert plan_undo(shop(network), situation, Request()).replaced == []


@pytest.mark.parametrize("words", ["b=db a", "a b"])
def test_undo_needs_force_while_another_host_runs_a_service(words: str) -> None:
    with pytest.raises(Failure, match=r"(?s)other hosts run db.*add --force"):
        plan_undo(shop(), FRESH._replace(**after(words)), Request())


@pytest.mark.parametrize(
    ("network", "situation", "expected"),
    [
        ({}, {}, ["web"]),
        ({"driver": "weavemesh"}, {}, ["web"]),
        ({"external": True}, CONVERTED, ["web"]),
        ({"external": True}, BRIDGE, []),
        ({"internal": True}, {}, []),
        (FIXED, {}, []),
    ],
)
def test_ports_without_an_address_depend_on_the_gateway_bridge(network: dict, situation: dict, expected: list) -> None:
    project = shop(network, web={"ports": [{"target": 80}]}, db={"ports": [{"target": 5432, "host_ip": "127.0.0.1"}]})
    assert publishers(project, plan("a", project, **situation), FRESH._replace(**situation)) == expected


def test_a_host_whose_last_service_has_left_the_file_does_not_get_the_rest() -> None:
    assert plan("", shop(web=None), **after("b=web a")).applied.placement == {"db": ["a"]}


def test_services_keep_their_positions_when_others_come_and_go() -> None:
    result = plan("a", shop(db=None, api={}, cache={}), **after("a"))
    assert result.applied.positions == {"default": {"web": 2, "api": 1, "cache": 3}}


def test_an_image_that_another_hosts_service_builds_is_still_built_here() -> None:
    project = shop(web={"build": {}}, worker={"image": "web"})
    assert "build" not in plan("a=worker b", project).services["web"]


@pytest.mark.parametrize("networks", [BRIDGE["networks"], {}, {"shop_default": {"Id": "new", "Driver": "weavenet"}}])
def test_containers_are_recreated_wherever_a_conversion_was_interrupted(networks: dict) -> None:
    situation = DB_HERE | {"networks": networks}
    assert outdated(shop(), plan("a", **situation), FRESH._replace(**situation)) == ["db"]


def test_a_repeated_command_recreates_nothing() -> None:
    situation = DB_HERE | CONVERTED
    assert outdated(shop(), plan("a", **situation), FRESH._replace(**situation)) == []


def test_a_move_from_an_unreachable_host_says_what_to_do_on_its_return() -> None:
    situation = after("b=web a") | {"hosts": HOSTS[:1]}
    assert "Not connected: b." in list(summary(plan("a", **situation), FRESH._replace(**situation), Request()))[-1]


def test_undo_in_a_copy_starts_nothing() -> None:
    situation = FRESH._replace(stored=after("a")["stored"])
    assert plan_undo(shop(), situation, Request(is_forced=True)).here == []


@pytest.mark.parametrize(
    ("condition", "is_required", "met"),
    [
        ("service_started", True, "starting ready unhealthy completed"),
        ("service_healthy", True, "ready"),
        (COMPLETED, True, "completed"),
        ("service_healthy", False, "ready unhealthy completed stopped unreachable"),
        (COMPLETED, False, "completed stopped unreachable"),
    ],
)
def test_conditions_are_met_only_on_the_chosen_hosts(condition: str, is_required: bool, met: str) -> None:
    need = Need("db", ["b"], condition, is_required)
    states = ("starting", "ready", "unhealthy", "completed", "stopped", "unreachable")
    assert [state for state in states if need.is_met({"db": [{"Host": "b", "State": state}]})] == met.split()
    assert need.is_met({"db": [{"Host": "c", "State": met.split()[0]}]}) != is_required


def test_nothing_waits_for_what_no_host_reports() -> None:
    need = Need("db", ["b"], COMPLETED, True)
    assert not why_unobservable(shop(), need, ["default"], HOSTS)
    assert "no network" in why_unobservable(shop(), need, [], HOSTS)
    assert "0.9.0" in why_unobservable(shop(), need, ["default"], [HOSTS[1] | {"Version": "0.9.0"}])
    assert "no replicas" in why_unobservable(shop(db={"scale": 0}), need, ["default"], HOSTS)


@pytest.mark.parametrize("need", [Need("db", ["b"], "service_healthy", True), Need("db", ["c"], COMPLETED, True)])
def test_a_host_of_0_9_0_hides_only_its_own_jobs(need: Need) -> None:
    assert not why_unobservable(shop(), need, ["default"], [HOSTS[1] | {"Version": "0.9.0"}])


def test_dependencies_on_this_host_are_left_to_compose() -> None:
    depends_on = {name: {"condition": COMPLETED} for name in ("db", "cache", "inactive")}
    project = shop(web={"depends_on": depends_on}, cache={})
    result = plan("b=db a", project)
    assert needs_of(project, result.applied, "web") == [Need("db", ["b"], COMPLETED, True)]
    assert with_dependencies(project, ["web"], result.here) == ["web", "cache"]
