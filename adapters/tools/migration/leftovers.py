"""`weave import --clean`: removes the remains of Weave Net from a migrated host. This cannot be undone."""

import json
import os
import shlex
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from adapters.command.common import request_or_fail
from adapters.shared.command_line import Failure
from adapters.shared.docker.proxy import MOUNT, SHIM, WAIT, WAIT_NO_MULTICAST
from adapters.shared.last_launch import last_settings
from adapters.shared.options.settings import Settings
from adapters.shared.weave_net import firewall
from adapters.shared.weave_net.programs import run
from adapters.tools.migration import state
from adapters.tools.migration.host import docker, inspect, links, log, remove_container
from adapters.tools.migration.router import Router

VOLUMES_LABEL = "weavevolumes"
"""Weave Net gives it to its containers `weavedb` and `weavevolumes-VERSION`."""
CNI_DIRECTORY = Path("/opt/cni/bin")
DATAPATH = "datapath"

Step = tuple[str, Callable[[], object]]
"""What is removed, and how."""


def clean(*, is_dry: bool) -> None:
    """Remove the leftovers. Raises: Failure, DockerError, OSError."""
    router, settings = Router.find(), last_settings()
    if router is not None and router.is_running:
        raise Failure("Weave Net is running on this host; migrate it with 'weave import' first")
    migration = json.loads(request_or_fail("GET", "/migration"))
    if migration["Gateway"] or migration["Unclaimed"]:
        where = migration["Gateway"] or "one host"
        raise Failure(f"the migration is not finished; run 'weave import --finish' on {where} first")
    steps = [*rule_steps(settings), *_container_steps(router), *_cni_steps(), *_shim_steps(settings)]
    for text, action in steps:
        log(f"{'Would remove' if is_dry else 'Removing'} {text}")
        if not is_dry:
            action()
    if not is_dry:
        state.forget()
        log("Weave Net is removed from this host, except for its images" if steps else "Nothing of Weave Net is left")


def rule_steps(settings: Settings, *, keeps_dns: bool = False) -> Iterator[Step]:
    """Yield the removal of each of Weave Net's iptables rules. Raises: Failure.

    `keeps_dns` leaves those that admit DNS queries, which the agent may not have replaced with its own yet.
    """
    bridge, docker_bridge, port = settings.config.bridge, settings.dns_server.docker_bridge, settings.config.port
    for program, saved in firewall.saved_rules().items():
        for args in firewall.removals(saved, bridge=bridge, docker_bridge=docker_bridge, port=port):
            if keeps_dns and args[-4:] == ["--dport", "53", "-j", "ACCEPT"]:
                continue
            yield f"rules: {program} {shlex.join(args)}", partial(run, program, "-w", *args)


def _container_steps(router: Router | None) -> Iterator[Step]:
    if router is not None:
        datapath = router.options.value(DATAPATH, DATAPATH)
        if datapath in links():
            yield f"the Open vSwitch device {datapath}", partial(router.weaveutil, "delete-datapath", datapath)
        yield f"the container {router.name}", partial(remove_container, router.name)
    for item in docker("GET", "/containers/json?all=1"):
        if VOLUMES_LABEL in (item.get("Labels") or {}):
            action = partial(remove_container, item["Id"], with_volumes=True)
            yield f"the container {item['Names'][0][1:]} and its volumes", action


def _cni_steps() -> Iterator[Step]:
    for path in (CNI_DIRECTORY / "weave-net", CNI_DIRECTORY / "weave-ipam"):
        if path.is_symlink() and os.readlink(path).startswith("weave-plugin-"):
            yield str(path), path.unlink
    yield from ((str(path), path.unlink) for path in sorted(CNI_DIRECTORY.glob("weave-plugin-*")))


def _shim_steps(settings: Settings) -> Iterator[Step]:
    """Yield the steps that let containers created through Weave Net's proxy restart with our shim.

    Weave Net's own would wait forever after an uninstall. Up to 2.8.1, they mount `/w` from a volume's directory by
    path, and with the maintained fork by the volume's name.
    """
    volumes, proxy = Path(docker("GET", "/info")["DockerRootDir"], "volumes"), settings.proxy
    descriptions = filter(None, (inspect(item["Id"]) for item in docker("GET", "/containers/json?all=1")))
    waiting = (container for container in descriptions if container.path == SHIM)
    mounts = [mount for container in waiting for mount in container.mounts if mount.destination == MOUNT]
    shim = settings.data / "shim" / (WAIT if proxy is None or proxy.multicast_route else WAIT_NO_MULTICAST)
    for source in sorted({Path(mount.source) for mount in mounts}):
        is_volume = source.name == "_data" and source.parents[1] == volumes
        is_replaced = source.is_symlink() or source.parent.is_symlink()
        if is_volume and not is_replaced and all(file.name == "w" for file in source.glob("*")):
            is_named = any(mount.kind == "volume" and Path(mount.source) == source for mount in mounts)
            action = partial(_link_data_to_shim if is_named else _link_to_shim, source.parent, shim)
            yield f"the dependency of containers on {source}", action


def _link_data_to_shim(volume: Path, shim: Path) -> None:
    """Replace the content of a volume that Docker must keep. Docker never deletes what such a symlink points to."""
    if not (shim / "w").exists():
        log(f"WARNING: this agent runs without the Docker proxy, so containers that mount {volume} wait at a restart")
        return
    data = volume / "_data"
    if data.exists():
        shutil.rmtree(data)
    data.symlink_to(shim)


def _link_to_shim(volume: Path, shim: Path) -> None:
    """Replace a volume by a symlink. Docker does not treat that as a volume, so pruning leaves it alone."""
    if not (shim / "w").exists():
        log(f"WARNING: this agent runs without the Docker proxy, so containers that mount {volume} cannot restart")
        return
    if any(entry["Name"] == volume.name for entry in docker("GET", "/volumes")["Volumes"] or ()):
        docker("DELETE", f"/volumes/{volume.name}")
    if volume.exists():
        # Docker creates the source of a bind mount that is missing.
        shutil.rmtree(volume)
    stand_in = shim.with_name(f"weave-net-{shim.name}")
    stand_in.mkdir(exist_ok=True)
    if not (stand_in / "_data").is_symlink():
        (stand_in / "_data").symlink_to(f"../{shim.name}")
    volume.symlink_to(stand_in)
