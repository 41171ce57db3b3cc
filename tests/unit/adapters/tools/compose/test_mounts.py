"""Tests that a spread project sees the files that it would see on one host, or that `weave compose-up` refuses."""

from dataclasses import replace

import pytest

from adapters.shared.docker.storage import HostPath, PathKind
from adapters.tools.compose.project import Project
from adapters.tools.compose.risks import conclusion, refusal
from adapters.tools.compose.stored import applied_fields, parse_applied
from core.compose.claims import DataClaim
from tests.unit.adapters.tools.compose.situations import (
    HOSTS,
    NAMED,
    PATHS,
    PEERS,
    VOLUME_HERE,
    after,
    after_0_10,
    after_0_17,
    bind,
    copied,
    here,
    on,
    plan,
    shop,
    with_files,
)

VOLUMES = "/var/lib/docker/volumes"
MORE = ("/", "/tmp", "/shop", "/shop/data/uploads", "/shop/database", "/var/lib", "/var/lib/docker", VOLUMES)
ALL_PATHS = {"paths": PATHS | {path: HostPath(path) for path in MORE}}
REFUSED_START = {"State": {"Error": "refused", "StartedAt": "0001-01-01T00:00:00Z"}}
B_IS_DOWN = {"hosts": [replace(host, is_connected=host.name != "b") for host in HOSTS]}


def reads(path: str) -> dict:
    return bind(path, read_only=True)


def media(**fields: object) -> dict:
    return {"paths": PATHS | {"/srv/media": HostPath("/srv/media")._replace(**fields)}}


def claimed_by(host: str, **fields: object) -> dict:
    claim = DataClaim(host, 1, project="shop", service="db", peer=PEERS[host], placed_on=(host,), named=("a", "b"))
    return {"claims": [replace(claim, **{"storage": ("/shop/data",), "has_data": False, **fields})]}


def text_of(words: str, project: Project, fields: dict) -> str:
    risks = plan(words, project, **ALL_PATHS | fields).risks
    return "\n".join((*refusal(risks), conclusion(risks))) if risks else ""


DIRECTORY = shop(db=bind("/shop/data"))
BACKUP = shop(db=bind("/shop/data"), web=reads("/shop/data"))
LIBRARY, FILMS = shop(db={}, web=reads("/srv/media")), shop(db={}, web={"volumes": [NAMED | {"read_only": True}]})
NAS = shop(db={}, web=bind("/mnt/nas"))
NO_DATA = shop(db={})
SHARE = "db, web share the files in /shop/data,"
REFUSED = {
    "a reader of a directory": ("a=db b", BACKUP, {}, SHARE),
    "the same on the reader's host": ("b=db a", BACKUP, {}, SHARE),
    "a reader of its parent": ("a=db b", shop(db=bind("/shop/data"), web=reads("/shop")), ALL_PATHS, SHARE),
    "a writer inside it": ("a=db b", shop(db=reads("/shop/data"), web=bind("/shop/data/uploads")), {}, "/uploads,"),
    "a reader that has a further replica": ("a=db,web b=web", BACKUP, {}, SHARE),
    "a backup of all volumes": ("a=db b", shop(web=reads(VOLUMES)), {}, f"{VOLUMES}/shop_data/_data"),
    "a backup of an anonymous volume": (
        "a=db b",
        shop(db={"volumes": [{"type": "volume", "target": "/data"}]}, web=reads(VOLUMES)),
        {},
        f"the files in {VOLUMES},",
    ),
    "a mount that an edit adds": ("", BACKUP, after("a=db b", DIRECTORY), SHARE),
    "a split after 0.17.0": ("a=db b", BACKUP, after_0_17("a", BACKUP), SHARE),
    "a further reader of an accepted split": (
        "",
        shop(db=bind("/shop/data"), web=reads("/shop/data"), saver=reads("/shop/data")),
        after("a=db b", BACKUP),
        "db, saver share",
    ),
    "an empty library": ("a", LIBRARY, after("b=web a", LIBRARY), "web reads the directory /srv/media, which is empty"),
    "one that runs elsewhere": ("a b=", LIBRARY, on("b", "web"), "which is empty on a"),
    "one that weave.yaml has elsewhere": ("a", LIBRARY, copied("b=web a", LIBRARY), "which is empty on a"),
    "a missing one after its host gave it up": ("a b=", LIBRARY, media(exists=False) | on("b"), "is missing on a"),
    "a library whose host keeps nothing": (
        "a= b",
        LIBRARY,
        here("web", volume="") | media(has_files=True),
        "needs the directory",
    ),
    "a volume that the target cannot know of": (
        "a=db b",
        FILMS,
        here("web", volume="") | VOLUME_HERE,
        "needs the volume",
    ),
    "a missing volume": ("a", FILMS, after("b=web a", FILMS), "volume shop_data, which is missing"),
    "an empty volume": ("a", FILMS, after("b", FILMS) | VOLUME_HERE | {"empty_volumes": ["shop_data"]}, "is empty"),
    "a share that the target cannot know of": ("a=db b", NAS, here("web", path="/mnt/nas"), "share at /mnt/nas"),
    "a share that is not mounted here": (
        "a",
        NAS,
        after("b=web a", NAS) | {"paths": {"/mnt/nas": HostPath("/mnt/nas")}},
        "If /mnt/nas is a network share on b, mount it here too",
    ),
    "a share of the own host": (
        "b=db a",
        shop(volume={"driver_opts": {"type": "nfs", "o": "addr=localhost,rw"}}),
        here(),
        "from localhost",
    ),
    "the first volume of replicas": ("", shop(), after("a b", NO_DATA), "db would have separate data on a, b"),
    "a directory that had files": ("b=db a", DIRECTORY, after("a", DIRECTORY) | claimed_by("a", has_data=True), "move"),
    "files that the claim has yet to show": (
        "b=db a",
        DIRECTORY,
        after("a", DIRECTORY) | claimed_by("a") | with_files("/shop/data"),
        "would move",
    ),
    "the claim of a host that is down": ("a", DIRECTORY, after("b", DIRECTORY) | claimed_by("b") | B_IS_DOWN, "move"),
    "a refused container on a volume with files": ("b=db a", shop(), here(**REFUSED_START) | VOLUME_HERE, "move"),
    "a refused container of a renamed service": (
        "a",
        shop(db=None, postgres={"volumes": [NAMED]}),
        after("b=db a") | here("postgres", **REFUSED_START),
        "postgres, which may be db",
    ),
}
ACCEPTED = {
    "a reader beside its writer": ("a b=", BACKUP, {}),
    "two readers": ("a=db b", shop(db=reads("/shop/data"), web=reads("/shop/data")), {}),
    "a similar name": ("a=db b", shop(db=bind("/shop/data"), web=reads("/shop/database")), {}),
    "a share of both": ("a=db b", shop(db=bind("/mnt/nas"), web=bind("/mnt/nas")), {}),
    "a split between other hosts": ("a= b=db c", BACKUP, {}),
    "a backup of all volumes on each host": ("a=db,web b=web", shop(web=reads(VOLUMES)), {}),
    **{f"monitoring of {it}": ("a=db b", shop(web=reads(it)), {}) for it in ("/", "/var/lib", "/var/lib/docker")},
    "an accepted split": ("", BACKUP, after("a=db b", BACKUP)),
    "a split of 0.17.0": ("", BACKUP, after_0_17("a=db b", BACKUP)),
    "a split of 0.10.0": ("a=db b", BACKUP, after_0_10("a=db b", BACKUP)),
    "a library that is here": ("a", LIBRARY, after("b=web a", LIBRARY) | media(has_files=True)),
    "a configuration file": ("a", LIBRARY, after("b=web a", LIBRARY) | media(kind=PathKind.FILE)),
    "a volume that only root can read": ("a", FILMS, after("b", FILMS) | VOLUME_HERE),
    "an empty directory in a new installation": ("a b=db", LIBRARY, on("b")),
    "a missing one on the first host": ("a b=", LIBRARY, media(exists=False)),
    "a new volume on the second host": ("a b=db", FILMS, on("b")),
    "a library that the target will look for": ("a=db b", LIBRARY, here("web", volume="") | media(has_files=True)),
    "one of a service that stays": ("", LIBRARY, after("a b=", LIBRARY) | media(exists=False)),
    "one of a new service": ("", LIBRARY, after("a b=", shop(db={}, web=None)) | media(exists=False)),
    "one that a service of this host writes": ("a", BACKUP, after("a=db b", BACKUP)),
    "a share that the target has checked": ("a=db b", NAS, here("web", path="/mnt/nas") | on("b", "web")),
    "a share that is mounted here": ("a", NAS, after("b=web a", NAS)),
    "the first volume of a single container": ("", shop(), after("a", NO_DATA)),
    "replicas that already have the volume": ("", shop(), after("a b", NO_DATA) | here()),
    "leaving a directory that never had files": ("b=db a", DIRECTORY, after("a", DIRECTORY) | claimed_by("a")),
    "taking it": ("a", DIRECTORY, after("b", DIRECTORY) | claimed_by("b")),
    "watching it move": ("c=db a", DIRECTORY, after("b", DIRECTORY) | claimed_by("b")),
    "a refused container": (
        "b=db a",
        shop(),
        after("a b=", shop(db=None)) | here(**REFUSED_START) | VOLUME_HERE | {"empty_volumes": ["shop_data"]},
    ),
    "a fresh checkout": ("b=db a", DIRECTORY, with_files("/shop/data") | {"checked_out": ["/shop/data"]}),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_service_that_would_see_other_files_needs_force(case: str) -> None:
    words, project, fields, reason = REFUSED[case]
    assert reason in text_of(words, project, fields)


@pytest.mark.parametrize("case", ACCEPTED)
def test_other_placements_need_none(case: str) -> None:
    assert text_of(*ACCEPTED[case]) == ""


@pytest.mark.parametrize("project", [DIRECTORY, BACKUP])
def test_the_hosts_file_keeps_the_accepted_splits_even_if_there_are_none(project: Project) -> None:
    applied = after("a=db b", project)["applied"]
    assert applied.data["db"].separate is not None
    assert parse_applied(applied_fields(applied), {}).data == applied.data


def test_an_unrelated_project_of_the_same_name_gets_another_name_and_never_force() -> None:
    other = claimed_by("b", named=("b",), storage=("shop_data",), has_data=True)
    text = text_of("a", shop(), other)
    assert "give this one another 'name:'" in text
    assert text.count("--force") == text.count("Do not add --force") == 1
    # A lost host may have had this very project.
    assert "restored a backup here, use --force" in text_of("a", shop(), other | B_IS_DOWN)
