"""Deploys the projects on plain Docker and on weavenet, and changes the latter as an operator would."""

import copy
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.docker.versions.comparison.deployment import LAYOUTS, Json, Projects, deploy, load
from tests.docker.versions.isolation.packets import EXPORTED
from tests.docker.versions.isolation.sites import Internet, Site
from tests.support.waiting import eventually_contains

PROJECTS = load(Path(__file__).with_name("projects"))
EXPORTS = {"web": 9001, "wiki": 9002}
"""The host port of each exported service."""
PLAIN, WITH_EXPORTS, EXPOSED = STAGES = ("plain", "exports", "exposed")
SHARED_NETWORK = ("client", "wiki")
"""The services on `weave`."""
INTERNAL = ("db", "cache")
"""The services that are only on an internal network."""


def deploy_on_docker(internet: Internet) -> None:
    """Start all containers on the first host. What weavenet will export is a published port here."""
    projects = copy.deepcopy(PROJECTS)
    for name, service in (item for file in projects.values() for item in file["services"].items()):
        if name in EXPORTS:
            service.setdefault("ports", []).extend(f"{EXPORTS[name]}:{EXPORTED}/{it}" for it in ("tcp", "udp"))
    deploy(projects, internet.hosts[:1])


def deploy_on_weavenet(internet: Internet, weave: Sequence[str]) -> None:
    """Launch the agents with the command `weave`, and spread the containers over the hosts."""

    def launch(site: Site) -> None:
        peers = [other.public_address for other in internet.sites if other is not site]
        name, seed = f"--name=7e:00:00:00:00:0{site.number}", f"--ipalloc-init=consensus={len(internet.sites)}"
        site.host(*weave, "launch", name, seed, *peers)
        if peers:
            eventually_contains(lambda: site.host(*weave, "status", "connections"), "established")

    with ThreadPoolExecutor() as pool:
        list(pool.map(launch, internet.sites))
    deploy(PROJECTS, internet.hosts, _layout)


def enter(stage: str, internet: Internet, weave: Sequence[str]) -> None:
    """Go from the previous stage to this one, on the host of the exported services."""
    host = internet.hosts[-1]
    if stage == WITH_EXPORTS:
        (wiki,) = host("docker", "ps", "--filter=name=wiki", "--format={{.Names}}").split()
        targets = {"web": ("--network=shop_front", f"--to=web:{EXPORTED}"), "wiki": (f"--to={wiki}:{EXPORTED}",)}
        for name, port in EXPORTS.items():
            for protocol in ("tcp", "udp"):
                # The servers listen only while they are probed, so they would fail a health check.
                options = (f"{port}/{protocol}", *targets[name], "--check=none")
                host(*weave, "service", "export", f"{name}-{protocol}", *options)
    elif stage == EXPOSED:
        host(*weave, "expose")
        host(*weave, "expose", "--network=blog_default")


def _layout(projects: Projects, project: str) -> Json:
    if project == "tools":
        return {"shared": {"external": True, "name": "weave"}}
    return LAYOUTS["weavenet"](projects, project)
