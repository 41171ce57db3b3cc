"""Builds the inputs of `weave compose-up`, from the form in which Compose and Docker give them."""

from dataclasses import replace

from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.storage import Directories, HostPath, PathKind, Volume
from adapters.tools.compose.identity import translated
from adapters.tools.compose.plan import Plan, Request, plan_up
from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import DockerNetwork, Host, Replica, Situation
from adapters.tools.compose.stored import Stored
from core.defaults import COMPOSE_CONFIG_HASH, COMPOSE_PROJECT, COMPOSE_SERVICE

PEERS = {name: f"7e:00:00:00:00:0{name}" for name in "abcdef"}
HOSTS = [Host(name, is_connected=True, peer=PEERS[name]) for name in "abc"]
PATHS = {
    **{path: HostPath(path) for path in ("/shop/data", "/shop/live", "/srv/db", "/srv/media", "/var/log")},
    "/shop/app.sqlite": HostPath("/shop/app.sqlite", PathKind.FILE),
    "/mnt/nas": HostPath("/mnt/nas", file_system="nfs4"),
    "/var/run/docker.sock": HostPath("/run/docker.sock", PathKind.OTHER),
}
FRESH = Situation("a", HOSTS, {}, Stored(), {}, None, [], [], {}, {}, {}, PATHS, Directories("/shop"))
NAMED = {"type": "volume", "source": "data", "target": "/data"}
ANONYMOUS = "f" * 64
BRIDGE = {"networks": {"shop_default": DockerNetwork("old", "bridge", {})}}
CONVERTED = {"networks": {"shop_default": DockerNetwork("old", "weavenet", {})}}
VOLUME_HERE = {"volumes": {"shop_data": Volume("shop_data")}}


def shop(network: dict | None = None, volume: dict | None = None, **services: dict | None) -> Project:
    """Return a project with `web`, and `db` on a named volume. None removes a service."""
    merged = {"db": {"volumes": [NAMED]}, "web": {}} | services
    base = {name: {"image": name, "networks": {"default": None}} | it for name, it in merged.items() if it is not None}
    networks, volumes = {"name": "shop_default", **(network or {})}, {"name": "shop_data", **(volume or {})}
    return Project({"name": "shop", "services": base, "networks": {"default": networks}, "volumes": {"data": volumes}})


def bind(source: str, **fields: object) -> dict:
    """Return a service that mounts a path."""
    return {"volumes": [{"type": "bind", "source": source, "target": "/data", **fields}]}


def container(
    service: str, project: str = "shop", *, volume: str = "", path: str = "", is_running: bool = True, **more: object
) -> DockerContainer:
    """Return a container that has a volume or a path at /data. `more` replaces fields of its inspect result."""
    mount = {"Type": "bind", "Source": path} if path else {"Type": "volume", "Name": volume, "Driver": "local"}
    return parse_container(
        {
            "Id": service,
            "Name": f"/{project}-{service}-1",
            "State": {"Running": is_running},
            "Config": {"Labels": {COMPOSE_PROJECT: project, COMPOSE_SERVICE: service, COMPOSE_CONFIG_HASH: "1"}},
            "NetworkSettings": {"Networks": {"shop_default": {"NetworkID": "old"}}},
            "Mounts": [mount | {"Destination": "/data", "RW": True}] if volume or path else [],
            **more,
        }
    )


def here(service: str = "db", **fields: object) -> dict:
    """Return the fields of a situation in which this host has a container, by default with the named volume."""
    return {"containers": [container(service, **({"volume": "shop_data"} | fields))]}


def on(host: str, service: str = "db", state: str = "ready", **fields: object) -> dict:
    """Return the fields of a situation in which another host has a container."""
    return {"replicas": {service: [Replica(host, f"shop-{service}-1", state, **({"peer": PEERS[host]} | fields))]}}


def with_files(path: str) -> dict:
    """Return the fields of a situation in which a path has files."""
    return {"paths": PATHS | {path: PATHS[path]._replace(has_files=True)}}


def situation(**fields: object) -> Situation:
    return replace(FRESH, **fields)


def plan(words: str, project: Project | None = None, request: dict | None = None, **fields: object) -> Plan:
    project = project or shop()
    return plan_up(project, translated(project, situation(**fields)), Request(words.split(), **(request or {})))


def after(words: str, project: Project | None = None, **fields: object) -> dict:
    """Return the files of an earlier run, as fields of a situation."""
    earlier = plan(words, project, **fields).contents
    return {"stored": earlier.stored, "applied": earlier.applied}


def after_0_17(words: str, project: Project | None = None) -> dict:
    """Return the same without what 0.17.0 did not record."""
    files = after(words, project)
    records = {name: replace(record, separate=None) for name, record in files["applied"].data.items()}
    return files | {"applied": replace(files["applied"], data=records)}


def after_0_11(words: str, project: Project | None = None) -> dict:
    """Return the same without what 0.11.0 did not record."""
    files = after_0_17(words, project)
    return {"stored": replace(files["stored"], peers={}), "applied": replace(files["applied"], peers={}, directory="")}


def after_0_10(words: str, project: Project | None = None) -> dict:
    """Return the same without what 0.10.0 did not record."""
    files = after_0_11(words, project)
    return files | {"applied": replace(files["applied"], data={}, is_data_unknown=True)}


def copied(words: str, project: Project | None = None) -> dict:
    """Return the `weave.yaml` of another host, as fields of a situation."""
    return {"stored": after(words, project)["stored"]}
