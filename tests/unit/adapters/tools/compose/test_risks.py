"""Tests what `weave compose-up` does only with `--force`. `tests/laws/test_compose_data_laws.py` combines the cases."""

from dataclasses import replace

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import Directories, HostPath, Volume
from adapters.tools.compose.plan import Request, refuse_risks
from adapters.tools.compose.situation import Image, Invocation, OtherStart
from adapters.tools.compose.stored import Stored
from core.defaults import COMPOSE_PROJECT
from tests.unit.adapters.tools.compose.situations import (
    ANONYMOUS,
    HOSTS,
    NAMED,
    PATHS,
    VOLUME_HERE,
    after,
    after_0_10,
    after_0_11,
    bind,
    container,
    copied,
    here,
    on,
    plan,
    shop,
    with_files,
)

READER = {"volumes": [NAMED | {"read_only": True}]}
UNNAMED = {"volumes": [{"type": "volume", "target": "/data"}]}
SHARED = shop(web=READER)
RENAMED = shop(db=None, postgres={"volumes": [NAMED]})
IN_PROJECT, IN_SRV, SQLITE = (shop(db=bind(path)) for path in ("/shop/data", "/srv/db", "/shop/app.sqlite"))
NFS = shop(volume={"driver_opts": {"type": "nfs"}})
STOPPED = {"is_running": False}
ON_A_BRIDGE = {"is_on_network": False}
MOVE, LEFT, SEPARATE = "would move from", "behind", "would have separate data"


def started_with(project: str = "shop", directory: str = "/shop", *files: str, env_file: str = "") -> dict:
    invocation = Invocation(
        project, directory, tuple(f"{directory}/{it}" for it in files), (env_file,) * bool(env_file)
    )
    return {"other_starts": [OtherStart(invocation, ("db",), has_other_files=len(files) > 1)]}


def by_a_manager(env_files: str) -> dict:
    """Return the fields of a situation in which db was started on /shop/live, with a placement and `--env-file`."""
    db = container("db", path="/shop/live")
    files = {"working_dir": "/shop", "config_files": "/var/lib/weave-compose/shop.yaml", "environment_file": env_files}
    labels = {f"{COMPOSE_PROJECT}.{key}": value for key, value in files.items()}
    return {"containers": [db._replace(labels={**db.labels, **labels})], "paths": PATHS | {"/shop": HostPath("/shop")}}


def in_a_clone(*, has_old_files: bool = True) -> dict:
    """Return the fields of a situation in which the command runs in /clone, and no longer in /shop."""
    old = {path: HostPath(path, has_files=has_old_files) for path in ("/shop", "/shop/data")}
    return {"directories": Directories("/clone"), "paths": PATHS | old | {"/clone/data": HostPath("/clone/data")}}


IN_CLONE = shop(db=bind("/clone/data"))
PLACED_LABELS = {
    **container("db").labels,
    f"{COMPOSE_PROJECT}.working_dir": "/shop",
    f"{COMPOSE_PROJECT}.config_files": "compose.yaml,/var/lib/weave-compose/shop.yaml",
}
RUNS_IN_SHOP = here(path="/shop/data", Config={"Labels": PLACED_LABELS})
RISKY = {
    # This host gives data away.
    "a running database": ("b=db a", shop(), here(), f"db {MOVE} a to b without its data: volume shop_data"),
    "a volume after down": ("b=db a", shop(), VOLUME_HERE, MOVE),
    "a directory after down": ("b=db a", IN_PROJECT, with_files("/shop/data"), "directory /shop/data"),
    "a file after down": ("b=db a", SQLITE, with_files("/shop/app.sqlite"), "file /shop/app.sqlite"),
    "a directory outside the project": ("b=db a", IN_SRV, here(path="/srv/db"), "directory /srv/db"),
    "a volume that is a directory": (
        "b=db a",
        shop(volume={"driver_opts": {"o": "bind", "type": "none", "device": "/srv/db"}}),
        with_files("/srv/db"),
        "directory /srv/db",
    ),
    "an anonymous volume": ("b=db a", shop(db=UNNAMED), here(volume=ANONYMOUS), f"anonymous volume {ANONYMOUS}"),
    "a volume that has left the file": ("b=db a", shop(db={}), here(volume="old") | after("a"), "volume old"),
    "a directory that has left the file": ("b=db a", shop(db={}), here(path="/srv/db") | after("a"), "/srv/db"),
    "the last placement": ("b=db a", shop(), after("a=db b"), MOVE),
    "a copy with other arguments": ("b=db a", shop(), copied("a"), MOVE),
    "a clone that leaves a container behind": ("", shop(), here() | copied("b=db a"), MOVE),
    "a clone that leaves a volume behind": ("", shop(), VOLUME_HERE | copied("b=db a"), MOVE),
    "a volume beside a second database": ("b=db a", shop(), VOLUME_HERE | on("b", **ON_A_BRIDGE), LEFT),
    "a dropped duplicate": ("b=db a", shop(), after("a b"), LEFT),
    # This host would start without the data.
    "typed here first": ("a", shop(), on("b", **ON_A_BRIDGE), f"db {MOVE} b to a"),
    "typed here first, in a copy": ("a", IN_PROJECT, on("b", **ON_A_BRIDGE) | with_files("/shop/data"), MOVE),
    "data that only the other host knows": ("a", shop(db={}), on("b", has_data=True), "docker inspect shop-db-1"),
    "a move back onto old files": ("a", shop(), VOLUME_HERE | after("b=db a"), MOVE),
    "a second database becomes the placed one": ("a", shop(), here() | after("b=db a"), LEFT),
    "weave.yaml disagrees": ("a", shop(), copied("b=db a"), MOVE),
    "git pull": ("", shop(), after("b=db a") | copied("a"), MOVE),
    "a clone that disagrees with the network": ("", shop(), on("b") | copied("a"), MOVE),
    "taken over while this host was off": ("", shop(), on("b", state="unreachable") | after("a"), LEFT),
    "taken over from a stopped container": ("", shop(), here(**STOPPED) | on("b") | after("a"), LEFT),
    "given back to an overruled host": ("", shop(), on("b") | after("a b=", **on("b")), LEFT),
    "taken over after 0.10.0": ("", shop(), on("b") | after_0_10("a"), LEFT),
    # Other hosts
    "a move between other hosts": ("c=db a", shop(), after("b=db a"), f"{MOVE} b to c"),
    "a duplicate": ("a b", shop(), {}, f"{SEPARATE} on a, b"),
    "a further replica": ("a b", shop(), here() | after("a"), SEPARATE),
    "the image's volume": ("a b", shop(db={}), {"images": {"db": Image("1", ("/data",))}}, "anonymous volume at /data"),
    "a volume that an edit shares": ("", SHARED, after("a=db b"), "db, web share the volume shop_data"),
    # Renamed services
    "renamed, on the old host": ("a=web b", RENAMED, here() | after("a=db b"), "postgres, which may be db under"),
    "renamed and forced on the new host first": ("a=web b", RENAMED, here() | on("b", "postgres") | after("a"), LEFT),
    "renamed after down": ("a=web b", RENAMED, VOLUME_HERE | after_0_10("a=db b"), MOVE),
    "renamed, on the new host": ("a", RENAMED, after("b=db a"), f"{MOVE} b to a"),
    "renamed after 0.10.0, on the new host": ("a", RENAMED, after_0_10("b=db a"), MOVE),
    "renamed before the conversion": ("a b=web", RENAMED, on("b", **ON_A_BRIDGE), MOVE),
    "removed, and later added under another name": (
        "a",
        RENAMED,
        after("a b=", shop(db=None), **after("b=db a")),
        f"{MOVE} b to a",
    ),
    "renamed with an anonymous volume": (
        "a",
        shop(db=None, postgres=UNNAMED),
        here(volume=ANONYMOUS) | after("a"),
        f"would not get its anonymous volume {ANONYMOUS}",
    ),
    # The way in which it was started
    "a second file": (
        "a",
        shop(),
        started_with("shop", "/shop", "compose.yaml", "prod.yaml"),
        "put this line into .env: COMPOSE_FILE=compose.yaml:prod.yaml$",
    ),
    "another file of variables": (
        "a",
        shop(),
        started_with("shop", "/shop", "compose.yaml", env_file="/shop/.env.prod"),
        "copy the variables of .env.prod into .env$",
    ),
    "another project name": ("a", shop(), started_with("live"), "add COMPOSE_PROJECT_NAME=live to .env"),
    "another directory": ("a", shop(), started_with("shop", "/opt/shop", "compose.yaml"), "started in /opt/shop"),
    "a variable of the shell": ("a", IN_PROJECT, here(path="/shop/live"), "would get directory /shop/data"),
    "a stack manager's variable after the conversion": (
        "",
        IN_PROJECT,
        by_a_manager("../global.env,/shop/.env") | after("a", IN_PROJECT),
        "would get directory /shop/data",
    ),
    "a mount that the files lack": ("a", shop(db={}), here(), "would get none"),
    "an anonymous volume that gets a name": ("a", shop(), here(volume=ANONYMOUS), "would get volume shop_data"),
    # A second checkout
    "a clone": ("a", IN_CLONE, RUNS_IN_SHOP | after_0_11("a", IN_PROJECT) | in_a_clone(), "started from /shop,"),
    "a clone after down": ("a", IN_CLONE, after("a", IN_PROJECT) | in_a_clone(), "in /shop/data behind.*:ro"),
    "a clone with other variables": ("a", IN_SRV, VOLUME_HERE | after("a") | in_a_clone(), "in shop_data behind"),
    # The files
    "another name": ("a", shop(), {"stored": Stored("shop-main")}, "placed as the project shop-main"),
    "not this host": ("b", shop(), {}, "does not name this host"),
    "a setting in the override of 0.9.0": (
        "a",
        shop(),
        {"stored_networks": {"default": {"driver": "weavenet", "internal": "true", "name": "mine"}}},
        "sets internal of the network default, name of the network default",
    ),
}
HARMLESS = {
    "a moved directory": ("", IN_CLONE, RUNS_IN_SHOP | after("a", IN_PROJECT) | in_a_clone(has_old_files=False)),
    "a clone with the same volume": ("a", shop(), VOLUME_HERE | after("a") | in_a_clone()),
    "a clone on a host without the data": ("", IN_CLONE, after("b=db a", IN_PROJECT) | in_a_clone()),
    "a clone that only reads the path": (
        "a",
        shop(db=bind("/clone/data", read_only=True)),
        RUNS_IN_SHOP | after("a", IN_PROJECT) | in_a_clone(),
    ),
    "a directory that is edited in the same checkout": (
        "",
        IN_SRV,
        RUNS_IN_SHOP | after("a", IN_PROJECT) | {"paths": in_a_clone()["paths"]},
    ),
    "an edit of .env that a stack manager has named": ("", IN_PROJECT, by_a_manager("./.env") | after("a", IN_PROJECT)),
    "a new installation": ("b=db a", IN_PROJECT, {}),
    "a conversion": ("a=db b", shop(), {"containers": [container("db", volume="shop_data"), container("web")]}),
    "a conversion after down": ("a=db b", IN_PROJECT, with_files("/shop/data")),
    "a conversion with an anonymous volume": ("a", shop(db={}), here(volume=ANONYMOUS)),
    "a conversion of a sidecar": ("a", shop(web={"volumes_from": ["db"]}), here("web")),
    "a mount that becomes read-only": ("a", shop(db=READER), here()),
    "a mount that is edited after the conversion": ("", IN_SRV, here() | after("a")),
    "a copy, while the other host runs it": ("b=db a", IN_PROJECT, with_files("/shop/data") | on("b", **ON_A_BRIDGE)),
    "a copy with weave.yaml": ("", IN_PROJECT, with_files("/shop/data") | copied("b=db a")),
    "a foreign weave.yaml where it runs": ("a", shop(), here() | copied("b=db a")),
    "a repeated duplicate": ("", shop(), here() | on("b") | after("a b")),
    "a repeated duplicate after down": ("", shop(), on("b") | after("a b")),
    "a repeated move": ("", shop(), here() | on("b") | after("a")),
    "an interrupted move": ("", shop(), here() | after("b=db a")),
    "down after a move from a dead host": ("", shop(), on("b", state="unreachable") | after("a b=", **on("b"))),
    "down beside an unrelated project": ("", shop(), on("b") | after("a", **on("b"))),
    "a stopped job beside a dead host, after 0.10.0": ("", shop(), here(**STOPPED) | on("b") | after_0_10("a")),
    "new data after 0.10.0": ("", IN_SRV, here(path="/srv/db") | on("b") | after_0_10("a b")),
    "the correction of a second database, on the real one's host": ("a=db b", shop(), here() | on("b")),
    "a renamed host": ("a", shop(), {"applied": replace(after_0_11("b")["applied"], host="b")}),
    "a move that has already happened": ("c=db a", shop(), on("c") | after("b=db a")),
    "one duplicate fewer elsewhere": ("a b", shop(), after("a b c")),
    "a volume that was parted before": ("", SHARED, after("a=db b", SHARED)),
    "an unused volume of 0.9.0": ("b=db a", shop(), on("b") | VOLUME_HERE),
    "a stored host that is off": ("b=db a", shop(), after("b=db a") | {"hosts": HOSTS[:1]}),
    "a read-only directory": ("b=db a", shop(db=bind("/srv/db", read_only=True)), with_files("/srv/db")),
    "the system's directory": ("b=db a", shop(db=bind("/var/log")), here(path="/var/log")),
    "a network file system": ("b=db a", shop(db=bind("/mnt/nas")), here(path="/mnt/nas") | on("b", "web")),
    "an NFS volume": ("b=db a", NFS, here()),
    "an NFS volume that the other host takes for data": ("a", NFS, on("b", has_data=True)),
    "an external NFS volume": (
        "b=db a",
        shop(volume={"external": True}),
        {"volumes": {"shop_data": Volume("shop_data", options={"type": "nfs"})}},
    ),
    "a volume of a storage plugin": ("b=db a", shop(volume={"driver": "rclone"}), here()),
    "a tmpfs over the image's volume": (
        "a b",
        shop(db={"tmpfs": ["/data:size=1m"]}),
        {"images": {"db": Image("1", ("/data",))}},
    ),
    "a replica without data": ("a", shop(), on("b", "web")),
    "another host's external volume": ("b=db a", shop(volume={"external": True}), {}),
    "a renamed service that stays": ("a=postgres b", RENAMED, here() | after("a=db b")),
    "a renamed service without data": ("", shop(web=None, app={}), after("a")),
    "a new database in place of a service without data": ("a", RENAMED, after("b=db a", shop(db={}))),
    "a new database in place of one with other storage": ("a", RENAMED, after("b=db a", IN_SRV)),
    "an unrelated project of the same name": ("a", RENAMED, on("c", "pihole", **ON_A_BRIDGE)),
    "the override of 0.9.0 as it was written": (
        "a",
        shop({"internal": True}),
        {"stored_networks": {"default": {"driver": "weavenet", "ipam": {"driver": "null"}, "internal": "true"}}},
    ),
}


@pytest.mark.parametrize("case", RISKY)
def test_what_may_separate_a_service_from_its_data_or_settings_needs_force(case: str) -> None:
    words, project, situation, reason = RISKY[case]
    result = plan(words, project, **situation)
    with pytest.raises(Failure, match=f"(?ms){reason}.*add --force"):
        refuse_risks(result, Request())
    refuse_risks(result, Request(is_forced=True))


@pytest.mark.parametrize("case", HARMLESS)
def test_other_changes_need_no_force(case: str) -> None:
    words, project, situation = HARMLESS[case]
    assert plan(words, project, **situation).risks == []
