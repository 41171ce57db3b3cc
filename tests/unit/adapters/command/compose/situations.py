"""Builds the inputs of `weave compose-up`, in the form that Compose, Docker and the agent give them."""

from __future__ import annotations

from adapters.command.compose.plan import Plan, Request, plan_up
from adapters.command.compose.project import Project, Situation, Stored
from adapters.shared.docker.container import DockerContainer, parse_container
from core.defaults import COMPOSE_PROJECT, COMPOSE_SERVICE

HOSTS = [{"NickName": name, "State": "connected", "Version": "0.10.0"} for name in "abc"]
FRESH = Situation("a", HOSTS, {}, Stored(), None, [], {}, [], {}, {"/shop/data": True, "/srv/media": False})
NAMED = {"type": "volume", "source": "data", "target": "/data"}


def shop(network: dict | None = None, volume: dict | None = None, **services: dict | None) -> Project:
    """Return a project with `web`, and `db` on a named volume. None removes a service."""
    merged = {"db": {"volumes": [NAMED]}, "web": {}} | services
    base = {name: {"image": name, "networks": {"default": None}} | it for name, it in merged.items() if it is not None}
    networks, volumes = {"name": "shop_default", **(network or {})}, {"name": "shop_data", **(volume or {})}
    return Project({"name": "shop", "services": base, "networks": {"default": networks}, "volumes": {"data": volumes}})


def container(service: str, project: str = "shop", volume: str = "", **mount: object) -> DockerContainer:
    mounts = [{"Type": "volume", "Name": volume, "Driver": "local", "RW": True} | mount]
    return parse_container(
        {
            "Id": service,
            "Name": f"/{project}-{service}-1",
            "Config": {"Labels": {COMPOSE_PROJECT: project, COMPOSE_SERVICE: service}},
            "NetworkSettings": {"Networks": {"shop_default": {"NetworkID": "old"}}},
            "Mounts": mounts if volume or mount else [],
        }
    )


def plan(words: str, project: Project | None = None, *, force: bool = False, **situation: object) -> Plan:
    return plan_up(project or shop(), FRESH._replace(**situation), Request(words.split(), force))


def after(words: str, project: Project | None = None) -> dict:
    """Return the files of an earlier run, as fields of a situation."""
    earlier = plan(words, project, force=True)
    return {"stored": earlier.stored, "applied": earlier.applied}
