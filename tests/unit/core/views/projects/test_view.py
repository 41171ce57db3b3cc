"""Tests the comparison of what two agents have declared about a project with the containers that they run."""

from dataclasses import replace

import pytest

from core.containers.description import Declaration
from core.events import ContainersListed, DockerLost, ProjectsDeclared
from core.types import Instant
from core.views.hosts import projects
from tests.unit.core.compose.compose_hosts import ComposeContainer
from tests.unit.core.views.projects.placed_shop import PlacedShop, declaration

HEALTHY = ([], [])
WITH_JOB = {"words": "home=db,migrate vps=web"}


@pytest.fixture
def shop() -> PlacedShop:
    return PlacedShop()


def complete(shop: PlacedShop, *networks: str) -> ComposeContainer:
    job = shop.start(shop.home, "migrate", *networks)
    job.stop(has_exited_cleanly=True)
    return job


def test_a_host_that_was_missed_is_named_with_the_command_for_it(shop: PlacedShop) -> None:
    shop.declare(shop.home)
    shop.start(shop.home, "db")
    assert shop.verdict() == (["web"], ["service-missing"])
    assert (
        "lacks web on vps, which has not applied that placement; on vps, run 'weave compose-up home=db vps=web'"
        in shop.problems()["service-missing"]
    )
    _, web = projects(shop.vps.replica.describe(Instant(0, 0)), shop.vps.replica.facts)
    assert (web["Total"], web["Hosts"], web["MissingOn"], web["Containers"]) == (1, ["vps"], ["vps"], [])
    assert shop.why("web")[0] == "web of the Compose project shop is missing on vps"
    shop.declare(shop.vps)
    shop.start(shop.vps, "web")
    assert shop.verdict() == HEALTHY


def test_a_stop_on_one_host_is_an_outage_and_on_all_is_no_warning(shop: PlacedShop) -> None:
    db, web = shop.whole()
    shop.stop(web)
    assert shop.verdict() == (["web"], ["service-stopped"])
    shop.remove(web)
    assert shop.verdict() == (["web"], ["service-missing"])
    shop.stop(db)
    assert shop.verdict() == (["db", "web"], [])
    assert shop.why("shop")[0] == "the Compose project shop is down: it has been stopped on all hosts"
    shop.remove(db)
    assert (shop.project(), shop.problems()) == (None, {})


def test_a_service_that_each_host_leaves_to_the_other_is_down_despite_its_stopped_containers(shop: PlacedShop) -> None:
    db, _ = shop.whole()
    shop.stop(db)
    shop.stop(shop.start(shop.vps, "db"))
    shop.declare(shop.home, words="home= vps=db,web")
    assert shop.verdict()[0] == ["db"]


def test_a_crash_warns_even_if_nothing_runs_and_why_names_its_status(shop: PlacedShop) -> None:
    db, web = shop.whole()
    shop.stop(web)
    db.stop(exit_code=137)
    assert shop.verdict() == (["db", "web"], ["service-stopped"])
    assert shop.why("shop")[0] == "the Compose project shop is down: shop-db-1 on home has exited with status 137"


def test_a_missing_replica_is_only_a_warning(shop: PlacedShop) -> None:
    shop.whole(words="home=db,web vps=web")
    assert shop.verdict() == ([], ["service-missing"])


@pytest.mark.parametrize("network", ["shop_default", "bridge:shop_private"])
def test_a_completed_job_stays_completed_after_a_prune_until_it_fails(shop: PlacedShop, network: str) -> None:
    shop.declare(**WITH_JOB)
    shop.start(shop.home, "db")
    shop.start(shop.vps, "web", depends_on=("migrate",))
    job = complete(shop, network)
    assert shop.verdict() == HEALTHY
    shop.remove(job)
    shop.declare(**WITH_JOB, digest="5678")
    assert shop.verdict() == HEALTHY
    listed = projects(shop.vps.replica.describe(Instant(0, 0)), shop.vps.replica.facts)[1]
    assert (listed["Completed"], listed["CompletedOn"], listed["Containers"]) == (True, ["home"], [])
    shop.start(shop.home, "migrate", network).stop(exit_code=1)
    assert shop.verdict() == (["migrate"], ["service-stopped"])


@pytest.mark.parametrize(("jobs", "failing"), [(("migrate",), []), ((), ["migrate"])])
def test_an_exit_that_no_agent_watched_completes_only_a_known_job(shop: PlacedShop, jobs: tuple, failing: list) -> None:
    db, _ = shop.whole(**WITH_JOB, jobs=jobs)
    job = shop.start(shop.home, "migrate")
    shop.home.happens(ContainersListed((db.description.id, job.description.id)))
    job.stop(has_exited_cleanly=True)
    assert shop.verdict()[0] == failing


def test_a_failed_replica_of_a_job_is_not_completed_by_the_success_of_another(shop: PlacedShop) -> None:
    shop.whole(**WITH_JOB)
    shop.run(shop.home, "shop-migrate-2").stop(exit_code=1)
    shop.remove(complete(shop))
    assert shop.verdict()[0] == ["migrate"]


def test_a_pruned_job_of_a_project_that_0_10_0_has_placed_is_remembered(shop: PlacedShop) -> None:
    shop.home.happens(ProjectsDeclared((Declaration("shop"),)))
    shop.start(shop.vps, "web", depends_on=("migrate",))
    shop.remove(complete(shop))
    assert shop.verdict() == HEALTHY


def test_an_optional_service_may_be_missing_or_stopped(shop: PlacedShop) -> None:
    shop.whole(words="home=db,debug vps=web,admin", optional=("admin", "debug"))
    shop.stop(shop.start(shop.home, "debug"))
    assert shop.verdict() == HEALTHY


def test_a_service_on_the_hosts_network_counts(shop: PlacedShop) -> None:
    shop.whole(words="home=db,hub vps=web")
    hub = shop.start(shop.home, "hub", "bridge:none", bridges=())
    assert shop.verdict() == HEALTHY
    hub.stop(exit_code=2)
    assert shop.verdict() == (["hub"], ["service-stopped"])


@pytest.mark.parametrize("is_everywhere", [False, True])
def test_a_bypassed_placement_is_an_outage(shop: PlacedShop, is_everywhere: bool) -> None:
    shop.declare()
    for host in (shop.vps, shop.home):
        for service in ("db", "web") if is_everywhere or host is shop.vps else ("db",):
            shop.start(host, service, *(["bridge:shop_default"] if is_everywhere or host is shop.vps else []))
    assert shop.verdict() == (["db", "web"], ["network-local", "service-misplaced"])
    assert "runs db on vps, against the placement" in shop.problems()["service-misplaced"]


def test_a_second_database_is_an_outage_and_a_second_web_server_a_warning(shop: PlacedShop) -> None:
    db, _ = shop.whole()
    shop.start(shop.home, "web", has_volume=True)
    assert shop.verdict() == ([], ["service-misplaced"]), "its volume is no data by the declaration"
    shop.start(shop.vps, "db")
    assert shop.project().failures == {"db": "it runs with separate data on home, vps"}
    shop.stop(db)
    assert "where it is not placed" in shop.project().failures["db"]


def test_a_new_service_that_runs_everywhere_is_misplaced(shop: PlacedShop) -> None:
    shop.whole()
    for host in (shop.vps, shop.home):
        cache = shop.start(host, "cache")
    assert shop.verdict() == ([], ["service-misplaced"])
    assert "--remove-orphans" in shop.problems()["service-misplaced"]
    shop.stop(cache)
    assert shop.verdict()[0] == []


def test_deliberate_replicas_with_data_are_healthy(shop: PlacedShop) -> None:
    shop.whole(words="home=db vps=web,db")
    shop.start(shop.vps, "db")
    assert shop.verdict() == HEALTHY


def test_hosts_that_disagree_are_one_problem_which_names_the_earlier_one(shop: PlacedShop) -> None:
    shop.whole(words="home=db,worker vps=web")
    worker = shop.start(shop.home, "worker")
    shop.declare(shop.home, words="home=db vps=web,worker", digest="5678", applied_ms=60_000)
    shop.remove(worker)
    assert shop.verdict() == (["worker"], ["project-differs", "service-missing"])
    text = shop.problems()["project-differs"]
    assert "different placements of worker and versions of compose.yaml" in text
    assert "home at 1970-01-01 00:01:00, vps at 1970-01-01 00:00:00" in text
    assert "up to date on vps, and run 'weave compose-up home=db vps=web,worker' there" in text
    assert "5678" not in text


@pytest.mark.parametrize("fields", [{"digest": ""}, {"file": "docker-compose.yml", "digest": "5678"}])
def test_only_known_versions_of_files_with_one_name_are_compared(shop: PlacedShop, fields: dict) -> None:
    shop.whole()
    shop.declare(shop.vps, **fields)
    assert shop.verdict() == HEALTHY


def test_a_service_that_only_one_host_knows_is_no_outage(shop: PlacedShop) -> None:
    shop.whole()
    shop.declare(shop.vps, words="home=db,removed vps=web")
    assert shop.verdict() == ([], ["project-differs"])


def test_a_host_without_services_need_not_keep_up(shop: PlacedShop) -> None:
    shop.declare(shop.home, words="home=db vps=")
    shop.declare(shop.vps, words="home=db,removed vps=", digest="5678")
    shop.start(shop.home, "db")
    assert shop.verdict() == HEALTHY


def test_each_host_may_have_its_own_project_of_one_name(shop: PlacedShop) -> None:
    for host, name in ((shop.vps, "vps"), (shop.home, "home")):
        shop.declare(host, words=f"{name}=db", digest=name)
        shop.start(host, "db", has_volume=True, image=name)
    assert shop.verdict() == HEALTHY
    assert shop.project().data_hosts == {}


def test_separate_projects_whose_clients_reach_both_databases_are_reported(shop: PlacedShop) -> None:
    for host, name in ((shop.vps, "vps"), (shop.home, "home")):
        shop.declare(host, words=f"{name}=db,web")
        shop.start(host, "db")
        shop.start(host, "web")
    assert shop.verdict() == ([], ["volume-split"])


@pytest.mark.parametrize("is_placed", [False, True])
def test_an_unrelated_stack_in_a_directory_of_the_same_name_is_left_alone(shop: PlacedShop, is_placed: bool) -> None:
    if is_placed:
        shop.declare(shop.home, words="home=db")
    shop.start(shop.home, "db", "shop_default" if is_placed else "bridge:shop_default")
    shop.start(shop.vps, "media", "bridge:shop_default")
    assert shop.problems() == {}
    assert not is_placed or [service.name for service in shop.project().services] == ["db"]


def test_a_renamed_host_is_found_by_the_name_under_which_it_has_declared(shop: PlacedShop) -> None:
    shop.declare(shop.vps, words="old=db vps=web")
    shop.home.happens(ProjectsDeclared((declaration("old", "old=db vps=web"),)))
    shop.start(shop.home, "db")
    shop.start(shop.vps, "web")
    assert shop.verdict() == HEALTHY


def test_the_services_of_a_host_that_is_not_in_the_network_are_missing(shop: PlacedShop) -> None:
    shop.declare(words="gone=db vps=web home=")
    shop.start(shop.vps, "web")
    assert shop.verdict() == (["db"], ["service-missing"])
    assert "a placement that does not name gone" in shop.problems()["service-missing"]


@pytest.mark.parametrize(
    "unusable", [Declaration("shop", error="is damaged"), replace(declaration("home"), optional=("x" * 9_000,))]
)
def test_an_unusable_declaration_is_reported_and_costs_only_its_project(
    shop: PlacedShop, unusable: Declaration
) -> None:
    shop.whole()
    blog = replace(declaration("home", "home=web,db"), project="blog")
    shop.home.happens(ProjectsDeclared((blog, unusable)))
    shop.run(shop.home, "blog-web-1")
    assert "delete the file" in shop.problems(shop.home)["declaration-unusable"]
    assert (shop.project().failures, shop.problems()) == ({}, {})
    assert shop.why("blog")[0].startswith("the Compose project blog is down: it lacks db on home")


def test_deleting_the_files_ends_the_declaration(shop: PlacedShop) -> None:
    shop.remove(shop.whole()[1])
    assert "delete /var/lib/weave-compose/shop.yaml on each" in shop.problems()["service-missing"]
    for host in (shop.vps, shop.home):
        host.happens(ProjectsDeclared(()))
    assert shop.verdict() == HEALTHY


@pytest.mark.parametrize("has_live_restore", [False, True])
def test_a_daemon_that_stays_down_is_the_first_cause(shop: PlacedShop, has_live_restore: bool) -> None:
    db, _ = shop.whole()
    if not has_live_restore:
        shop.stop(db)
    shop.home.happens(DockerLost())
    shop.wait(25)
    assert "docker-down" not in shop.problems()
    shop.wait(5)
    assert shop.verdict()[0] == ([] if has_live_restore else ["db"])
    assert "weave set --docker-api=" in shop.problems(shop.home)["docker-down"]
    assert shop.why("shop")[0].endswith(": Docker does not respond on home")
    shop.home.happens(ContainersListed((db.description.id,)))
    assert "docker-down" not in shop.problems()


def test_the_time_for_which_a_daemon_has_hung_counts(shop: PlacedShop) -> None:
    shop.whole()
    shop.home.happens(DockerLost(silent_ms=25_000))
    shop.wait(5)
    assert "docker-down" in shop.problems(shop.home)


def test_a_host_without_containers_needs_no_docker(shop: PlacedShop) -> None:
    shop.home.happens(DockerLost())
    shop.wait(35)
    assert shop.problems(shop.home) == {}


def test_an_unreachable_host_is_the_cause_and_adds_no_problem_of_its_own(shop: PlacedShop) -> None:
    shop.whole()
    shop.disconnect()
    assert list(shop.problems()) == ["peer-unreachable"]
    assert shop.project().causes[0].text == "home, the host of db, is unreachable"


def test_a_container_without_room_for_its_fact_is_not_missing(
    shop: PlacedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("core.containers.local_containers.FACTS_MAX", 1)
    shop.run(shop.home, "other-web-1", "bridge:other")
    shop.whole(words="home=db,hub,radio vps=web")
    for service in ("hub", "radio"):
        shop.start(shop.home, service, "bridge:shop_private")
    assert shop.verdict() == HEALTHY
    assert [service.name for service in shop.project().services] == ["db", "hub", "web"], "hub has displaced the other"


@pytest.mark.parametrize("network", ["shop_default", "bridge:shop_private"])
def test_the_status_of_a_crash_loop_is_known_also_between_two_crashes(shop: PlacedShop, network: str) -> None:
    shop.declare(words="home=db vps=")
    db = shop.start(shop.home, "db", network)
    db.change(state="stopped", is_restarting=True, restart_count=5, exit_code=3)
    db.change(state="ready", is_restarting=False, exit_code=0)
    assert shop.project().causes[0].text == "shop-db-1 on home exits with status 3 soon after each restart"
    shop.wait(45)
    assert shop.project().services[0].replicas[0].exit_code == 0


@pytest.mark.parametrize("network", ["shop_default", "bridge:shop_private"])
@pytest.mark.parametrize(
    ("category", "reason"), [("mount", ", because a volume or path cannot be mounted"), ("of a later version", "")]
)
def test_a_failed_start_of_a_further_replica_names_the_command_that_shows_the_error(
    shop: PlacedShop, network: str, category: str, reason: str
) -> None:
    shop.whole(words="home=db,web vps=web")
    web = shop.start(shop.home, "web", network)
    shop.stop(web)
    web.change(exit_code=128, start_error=category)
    text = shop.problems()["service-stopped"]
    assert f"has web stopped on home, where it has failed to start{reason};" in text
    assert "'docker inspect -f {{.State.Error}} shop-web-1' there" in text


def test_the_advice_names_a_service_with_several_stopped_replicas_once(shop: PlacedShop) -> None:
    _, first = shop.whole()
    second = shop.run(shop.vps, "shop-web-2", exit_code=0, stop_signal=first.description.stop_signal)
    shop.stop(first)
    shop.stop(second)
    assert "'docker compose logs web'" in shop.problems()["service-stopped"]


def test_a_client_that_crashes_without_its_database_is_not_the_first_cause(shop: PlacedShop) -> None:
    db, web = shop.whole()
    shop.stop(db)
    web.change(depends_on=("db",), restart_count=5)
    assert shop.project().causes[0].text == "the Compose project shop has db stopped on home"


def test_a_replica_that_is_stopped_beside_its_successor_is_no_warning_unless_it_has_crashed(shop: PlacedShop) -> None:
    _, old = shop.whole()
    new = shop.run(shop.vps, "shop-web-2", exit_code=0)
    shop.stop(old)
    assert shop.verdict() == HEALTHY
    shop.run(shop.vps, "shop-web-3", exit_code=0)
    new.stop(exit_code=1)
    assert shop.verdict() == ([], ["service-stopped"])


def test_a_replica_on_another_host_does_not_replace_a_stopped_one(shop: PlacedShop) -> None:
    shop.whole(words="home=db,web vps=web")
    shop.stop(shop.start(shop.home, "web"))
    assert shop.verdict() == ([], ["service-stopped"])
