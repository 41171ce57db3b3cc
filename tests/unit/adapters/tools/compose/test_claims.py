"""Tests which starts the claims to data refuse, what the refusal says, and what an accepted run claims."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from adapters.command import data_claims
from adapters.shared import polling
from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import HostPath, PathKind, Volume
from adapters.tools.compose import agent
from adapters.tools.compose.plan import Plan
from adapters.tools.compose.project import Project
from adapters.tools.compose.risks import refusal
from adapters.tools.compose.whereabouts import whereabouts
from core.compose.claims import DataClaim
from tests.unit.adapters.tools.compose.situations import (
    NAMED,
    PATHS,
    PEERS,
    VOLUME_HERE,
    after,
    bind,
    copied,
    here,
    on,
    plan,
    shop,
    situation,
    with_files,
)

GONE = "7e:00:00:00:00:99"


def claim(host: str, *named: str, **fields: object) -> DataClaim:
    """Return a claim to the volume of `db`, by default that of a placement which names only its own host."""
    usual = DataClaim(
        host, 1, project="shop", service="db", peer=PEERS.get(host, GONE), has_data=True, placed_on=(host,)
    )
    return replace(usual, **{"named": (host, *named), "storage": ("shop_data",), "used": ("shop_data",), **fields})


def text(planned: Plan) -> str:
    return "\n".join(refusal(planned.risks))


def replaced(planned: Plan) -> list[str]:
    (claimed,) = planned.contents.declaration.claims
    return [entry.split()[1] for entry in claimed.replaces]


def test_a_refusal_says_where_the_data_was_and_when_to_override_it() -> None:
    message = text(plan("a b=", claims=[claim("b")]))
    assert "db would move from b to a without its data" in message
    for part in ("last used on b, in shop_data", "--send-to", "restored a backup", "fresh start"):
        assert part in message
    assert "unrelated" not in message
    assert "This host has volume shop_data" in text(plan("a b=", claims=[claim("b")], **VOLUME_HERE))


def test_the_claim_of_a_removed_namesake_is_not_this_hosts() -> None:
    planned = plan("a", claims=[claim("a", peer=GONE)])
    assert f"from a ({GONE}) to a" in text(planned)
    assert replaced(planned) == [GONE]


@pytest.mark.parametrize("fields", [{"has_data": False}, {"is_ended": True}, {"service": "web"}])
def test_a_claim_without_data_refuses_nothing(fields: dict) -> None:
    assert plan("a b=", claims=[claim("b", **fields)]).risks == []


@pytest.mark.parametrize(
    ("words", "other", "expected"),
    [("a b=", claim("b"), [PEERS["b"]]), ("a", claim("b"), []), ("a", claim("lost"), [GONE])],
)
def test_force_replaces_all_claims_but_that_of_an_unrelated_project(
    words: str, other: DataClaim, expected: list
) -> None:
    first = plan(words, claims=[other])
    assert first.risks
    assert replaced(first) == expected
    # The agent has not read the file yet.
    files = {"stored": first.contents.stored, "applied": first.contents.applied}
    again = plan("", claims=[other], claimed=first.contents.declaration.claims, **files)
    assert again.risks == []
    assert again.contents.declaration == first.contents.declaration


def test_a_project_that_runs_here_is_converted_beside_an_unrelated_one_only() -> None:
    assert plan("a", claims=[claim("b")], **here()).risks == []
    assert plan("a", claims=[claim("b", "a")], **here()).risks


def test_a_replica_that_the_user_has_accepted_on_another_host_starts_and_is_later_dropped() -> None:
    other = claim("b", "a", placed_on=("a", "b"))
    planned = plan("", claims=[other], **copied("a b"))
    assert (planned.risks, replaced(planned)) == ([], [])
    planned = plan("a b=", claims=[claim("a", "b"), other], **after("a b"), **VOLUME_HERE)
    assert (planned.risks, replaced(planned)) == ([], [PEERS["b"]])


def test_two_claims_that_have_not_seen_each_other_need_force_unless_the_service_runs_here() -> None:
    fields = {"claims": [claim("a", "b", generation=0), claim("b", "a", generation=0)]} | after("a b=") | VOLUME_HERE
    assert "last used on b" in text(plan("", **fields))
    assert plan("", **fields, **here()).risks == []


def test_the_loss_of_one_of_two_volumes_is_refused_once_the_agent_has_judged_it() -> None:
    config = shop().config
    config["services"]["db"]["volumes"] = [NAMED, {"type": "volume", "source": "logs", "target": "/logs"}]
    config["volumes"]["logs"] = {"name": "shop_logs"}
    project = Project(config)
    both = claim("a", storage=("shop_data", "shop_logs"), used=("shop_data", "shop_logs"))
    fields = after("a", project) | {"volumes": {"shop_logs": Volume("shop_logs")}}
    assert plan("", project, claims=[both], **fields).awaits_agent
    judged = plan("", project, claims=[replace(both, missing=("shop_data",))], **fields)
    assert not judged.awaits_agent
    assert "has vanished from this host: shop_data\n" in text(judged)
    assert plan("", project, claims=[replace(both, used=("shop_logs",))], **fields).risks == []


def test_a_run_ends_the_warning_about_an_empty_start() -> None:
    files = after("a", **VOLUME_HERE)
    claimed = plan("a", **VOLUME_HERE).contents.declaration.claims
    plans = (
        plan("", claims=[claim("a", found_empty=it)], claimed=claimed, **files, **VOLUME_HERE) for it in ((), ("v",))
    )
    assert [(it.contents.declaration.claims[0].generation, it.risks) for it in plans] == [(1, []), (2, [])]


@pytest.mark.parametrize("point", ["/srv", "/srv/db"], ids=["the disk", "a bind mount of its bare directory"])
def test_not_even_force_starts_a_service_without_its_disk(point: str) -> None:
    absent, on_disk = {"absent_disks": {point: ["/srv"]}}, shop(db=bind("/srv/db"))
    with pytest.raises(Failure, match=r"db writes to the disk or share at /srv, which is not mounted.*forget-disk"):
        plan("a", on_disk, {"is_forced": True}, **absent)
    plan("b=db a", on_disk, **absent)
    plan("a", shop(db=bind("/srv/db", read_only=True)), **absent)


def test_a_service_that_mounts_the_disk_itself_may_start() -> None:
    plan("a", shop(db=bind("/srv/db", bind={"propagation": "rshared"})), absent_disks={"/srv/db": ["/srv/db"]})


def test_a_directory_that_never_had_files_is_not_lost() -> None:
    project, own = shop(db=bind("/srv/db")), claim("a", storage=("/srv/db",), used=())
    assert plan("", project, claims=[own], **after("a", project)).risks == []


def test_a_lost_directory_is_not_made_up_for_by_an_empty_one_in_another_place() -> None:
    project, paths = shop(db=bind("/srv/db")), dict.fromkeys(("storage", "used", "missing"), ("/old/db",))
    assert plan("", project, claims=[claim("a", **paths)], **after("a", project)).risks
    assert plan("", project, claims=[claim("a", **paths)], **after("a", project), **with_files("/srv/db")).risks == []


def test_a_reinstalled_host_is_refused_although_0_16_0_has_not_named_its_storage() -> None:
    assert "has vanished" in text(plan("a", claims=[claim("a", generation=0, storage=(), used=())]))


def test_a_renamed_service_inherits_the_claim_by_its_storage() -> None:
    project = shop(db=None, postgres={"volumes": [NAMED]})
    assert "The data of db was last used on lost" in text(plan("a", project, claims=[claim("lost")]))
    assert plan("a", project, claims=[claim("lost", storage=("shop_other",))]).risks == []


def test_only_the_service_that_mounts_a_departed_ones_storage_is_its_successor() -> None:
    project = shop(db=None, postgres={"volumes": [NAMED]}, files=bind("/srv/media"))
    known = situation(claims=[claim("b", "a")], **on("b", has_data=True))
    former = {name: whereabouts(project, name, ["a", "b="], known) for name in ("postgres", "files")}
    assert {name: it and it.former_names for name, it in former.items()} == {"postgres": ("db",), "files": ()}


def test_the_list_has_the_claims_that_no_container_implies() -> None:
    listed = {"Project": "shop", "Service": "db", "Peer": GONE, "Host": "home", "InForce": True, "Missing": []}
    services = [{"Project": "shop", "Service": "db", "Containers": [{"Peer": GONE}]}]
    assert data_claims.idle_claims([listed, listed | {"InForce": False}], [], ["home"]) == [listed]
    assert data_claims.idle_claims([listed], [], ["blog"]) == data_claims.idle_claims([listed], services, []) == []
    assert data_claims.idle_claims([listed | {"Missing": ["shop_data"]}], services, [])


def test_the_command_waits_for_a_host_that_has_not_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = iter([False, False, True])
    pauses: list[float] = []
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append))
    monkeypatch.setattr(agent, "fetch_hosts", list)
    monkeypatch.setattr(agent, "fetch_claims", lambda: data_claims.Claims([], next(answers, False), [], {}))
    assert agent.hosts() == []
    with pytest.raises(Failure, match="has not caught up"):
        agent.hosts()


def test_a_mounted_configuration_file_that_was_never_modified_is_not_lost() -> None:
    path = "/srv/db"
    project, own = shop(db=bind(path)), claim("a", storage=(path,), used=(path,))
    paths = PATHS | {path: HostPath(path, PathKind.FILE)}
    planned = plan("", project, claims=[own], paths=paths, **after("a", project, paths=paths))
    assert (planned.risks, planned.awaits_agent) == ([], False)
