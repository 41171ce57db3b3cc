"""Undoes a migration: moves this host from weavenet back to Weave Net.

`roll_back` handles a migration that failed before other migrated hosts learned of it, and affects only this host.
`revert` implements `weave import --revert`, which must be run on all migrated hosts together. The hosts wait for each
other, so that Weave Net learns all addresses that are in use before it allocates new ones.
"""

import contextlib
import json
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from adapters.command.common import request_or_fail
from adapters.shared.command_line import Failure
from adapters.shared.dns.container_resolv_conf import pointed
from adapters.shared.docker.etc_hosts import BEGIN, HostsError, change_file
from adapters.shared.last_launch import settings_of
from adapters.shared.weave_net import firewall
from adapters.shared.weave_net.api import RouterApi, RouterError, parse_leases
from adapters.shared.weave_net.programs import run
from adapters.shared.weave_net.report import parse_entries
from adapters.tools.migration import autostart, gateway, interfaces, state, stranded
from adapters.tools.migration.host import (
    WEAVE,
    cidrs_of,
    inspect,
    ip,
    is_agent_running,
    links,
    log,
    remove_container,
    wait_until_empty,
)
from adapters.tools.migration.router import Router, await_api
from adapters.tools.migration.state import Phase, State
from adapters.tools.migration.switch import temporary_rules
from core.config import WEAVE_NET
from core.defaults import COPIED_RECORDS, DOCKER_IDENT_PREFIX, ENDPOINT

STAND_IN = "weave-revert"
"""The container of the router's copy."""
SIGNAL = "weave:reverted"
"""The holder of the DNS record with which a host signals that it has claimed its addresses."""
WAIT_TIMEOUT_S = 600.0
NAMES_TIMEOUT_S = 45.0


def roll_back(router: Router, saved: State) -> None:
    """Undo the migration of a host that no other migrated host knows of yet. Raises: Failure, DockerError."""
    if saved.phase == Phase.SWITCHING and not router.is_running:
        log("Starting Weave Net again")
        _remove_weavenet(router, saved)
        router.start()
        _connect_ports(saved)
        _restore_router_state(router.api, saved)
    elif not router.is_running:
        router.start()
    gateway.remove()
    autostart.restore(saved, router)
    state.forget()


def revert(dead: Sequence[str], *, is_dry: bool) -> None:
    """Go back together with all other migrated hosts, except those declared `dead`. Raises: Failure, DockerError.

    Migrated hosts pass address ranges to each other, and Weave Net does not learn of that. A container may therefore
    have an address in a range that Weave Net considers another host's. That host must not allocate until the
    container's address has been claimed in Weave Net, so every host runs these steps:

    1. Start a temporary Weave Net router. It allocates nothing, because it has no Docker proxy or plugin.
    2. Claim the addresses of this host's containers through the temporary router.
    3. Register a DNS record, which signals to the other hosts that this host is done.
    4. Wait until all migrated hosts have signalled, and then start the real router.

    Both routers get copies of all DNS records, and the gateway keeps its own until the end, so no live name vanishes.
    """
    saved, router = state.load(), Router.find()
    if saved is None or router is None or not saved.launch:
        raise Failure("this host cannot go back: it was not migrated live, or Weave Net's container has been removed")
    if saved.phase != Phase.REVERTING:
        _record_agent_state(saved, router)
        for text in stranded.find_warnings(has_dns=bool(saved.old.domain)):
            log(f"WARNING: {text}")
    others = {name: label for name, label in saved.others.items() if name not in dead and label not in dead}
    if others and not saved.old.domain:
        raise Failure("hosts that go back signal each other through Weave Net's DNS, which was off (--no-dns)")
    log(f"{'Would go' if is_dry else 'Going'} back to Weave Net")
    if others:
        log(f"Run 'weave import --revert' on these hosts, too: {', '.join(others.values())}")
    if is_dry:
        return
    if not router.is_running:
        _claim_through_stand_in(router, saved, others)
        with _knowing_all_names(router, saved):
            router.start()
    _signal(router.api, saved)
    _restore_names_and_exposure(router.api, saved)
    _point_resolvers(router.api, saved)
    _drop_copied_names(router.api, saved)
    gateway.remove()
    autostart.restore(saved, router)
    state.forget()
    log("This host runs Weave Net again")


def _restore_router_state(api: RouterApi, saved: State) -> None:
    """Give a restarted router its names and peers. Errors are only reported: Weave Net must still start at boot."""
    try:
        _restore_names_and_exposure(api, saved)
    except RouterError as error:
        log(f"WARNING: {error}; repeat your 'weave expose' and 'weave dns-add' commands")
    # The peers with which it was launched may have been migrated, and the other routers have stopped dialling it.
    addresses = gateway.addresses_of_others(saved.old)
    why, missing = _send_all({peer: partial(api.request, "POST", "/connect", peer=peer) for peer in addresses})
    if missing:
        log(f"WARNING: {why}; run 'weave connect {' '.join(missing)}'")


def _record_agent_state(saved: State, router: Router) -> None:
    if router.is_running or not is_agent_running():
        raise Failure("the agent is not running, so its addresses are unknown; run 'weave launch --resume' first")
    report = json.loads(request_or_fail("GET", "/report?format=%7B%7Bjson%20.%7D%7D"))
    me, ipam = report["Router"]["Name"], report.get("IPAM") or {}
    peers = {entry["Peer"]: entry["Nickname"] for entry in ipam.get("Entries") or ()}
    peers |= {peer["Name"]: peer["NickName"] for peer in report["Router"]["Peers"]}
    saved.others = {name: label or name for name, label in peers.items() if name not in (me, WEAVE_NET)}
    saved.leases = parse_leases(json.loads(request_or_fail("GET", "/ip"))) if ipam else {}
    bridge = settings_of(saved.launch).config.bridge
    containers = {ENDPOINT + interface.endpoint: interface.container for interface in interfaces.find_all(bridge)[0]}
    entries = parse_entries((report.get("DNS") or {}).get("Entries"))
    entries = tuple(entry for entry in entries if ":" not in entry.address and not entry.is_deleted)
    saved.records = [
        [containers.get(entry.holder, entry.holder), entry.name, entry.address]
        for entry in entries
        if entry.origin == me and entry.holder != COPIED_RECORDS
    ]
    saved.all_records = [list(record) for record in dict.fromkeys((entry.name, entry.address) for entry in entries)]
    saved.exposed = {cidr: saved.exposed.get(cidr, True) for cidr in cidrs_of(links()[bridge])}


def _claim_through_stand_in(router: Router, saved: State, others: dict[str, str]) -> None:
    saved.phase = Phase.REVERTING
    saved.save()
    remove_container(STAND_IN)
    _remove_weavenet(router, saved)
    arguments = [arg for arg in router.options.arguments() if not arg.startswith(("--resume", "-H="))]
    peers = dict.fromkeys((*saved.old.targets, *gateway.addresses_of_others(saved.old)))
    host_config = {**router.description.raw["HostConfig"], "RestartPolicy": {"Name": "no"}}
    with _knowing_all_names(router, saved):
        router.sibling(STAND_IN, [*arguments, "--proxy=false", "--plugin=false", *peers], host_config)
        await_api(router.api, STAND_IN)
    _connect_ports(saved)
    _point_resolvers(router.api, saved)
    _release_stale_leases(router.api, saved)
    if why := wait_until_empty(lambda: _obstacle(router.api, saved, others), WAIT_TIMEOUT_S):
        raise Failure(f"{why}. Run 'weave import --revert' here again; name hosts that are gone for good after --dead")
    router.stop(STAND_IN)
    remove_container(STAND_IN)


@contextlib.contextmanager
def _knowing_all_names(router: Router, saved: State) -> Iterator[None]:
    """Give a router that the block starts copies of all DNS records. Until then it would answer NXDOMAIN."""
    if not saved.old.domain:
        yield
        return
    with temporary_rules():
        firewall.block_dns(router.options.value("dns-listen-address", ":53"))
        yield
        router.api.copy_records([(name, address) for name, address in saved.all_records], ())


def _drop_copied_names(api: RouterApi, saved: State) -> None:
    """Remove the copies once the real routers of all hosts have registered the originals."""
    copies = {(name, address) for name, address in saved.all_records if saved.old.domain}

    def obstacle() -> str:
        entries = (entry for entry in api.entries() if entry.holder != COPIED_RECORDS and not entry.is_deleted)
        missing = copies - {(entry.name, entry.address) for entry in entries}
        return f"{len(missing)} DNS records have not been registered again" if missing else ""

    if copies:
        # Those of services, dead hosts and ended containers never will be.
        wait_until_empty(obstacle, NAMES_TIMEOUT_S)
        api.copy_records((), copies)


def _remove_weavenet(router: Router, saved: State) -> None:
    """Remove all of weavenet but the containers' interfaces. The router creates its bridge and datapath again."""
    bridge = settings_of(saved.launch).config.bridge
    run(*WEAVE, "stop")
    ports = [port["ifname"] for port in interfaces.ports(bridge).values()]
    saved.ports = sorted({*saved.ports, *ports})
    saved.save()
    for port in ports:
        interfaces.unmark(port)
    interfaces.remove_router_devices(saved.old.port)
    run(*WEAVE, "reset", "--force")
    datapath, devices = router.options.value("datapath"), links()
    if bridge in devices:
        ip("link", "del", bridge)
    if datapath in devices:
        router.weaveutil("delete-datapath", datapath)


def _connect_ports(saved: State) -> None:
    bridge = settings_of(saved.launch).config.bridge
    for port in links().keys() & set(saved.ports):
        # Its container may have ended meanwhile.
        with contextlib.suppress(Failure):
            ip("link", "set", "dev", port, "master", bridge)
    for interface in interfaces.find_all(bridge)[0]:
        with contextlib.suppress(Failure):
            run(
                "nsenter",
                f"--net={interface.netns}",
                "--",
                sys.executable,
                "-m",
                "datapath.devices.checksum_offload",
                interface.ifname,
            )


def _wanted_leases(saved: State) -> dict[str, str]:
    """Return the holder of each IPv4 CIDR, as Weave Net calls it: for Docker's networks, the address itself."""
    return {
        cidr: cidr.partition("/")[0] if holder.startswith(DOCKER_IDENT_PREFIX) else holder
        for holder, cidrs in saved.leases.items()
        for cidr in cidrs
        if ":" not in cidr
    }


def _release_stale_leases(api: RouterApi, saved: State) -> None:
    wanted = _wanted_leases(saved)
    for holder, cidrs in api.leases().items() if saved.old.universe else ():
        for cidr in cidrs:
            if wanted.get(cidr) != holder:
                api.request("DELETE", f"/ip/{holder}/{cidr.partition('/')[0]}")


def _obstacle(api: RouterApi, saved: State, others: dict[str, str]) -> str:
    """Claim what is missing; return why the real router may not start yet."""
    report = api.report()
    connected = {peer.name for peer in report.peers if peer.is_connected}
    if absent := [label for name, label in others.items() if name not in connected]:
        return f"'weave import --revert' has not been run on {', '.join(absent)}"
    held = {cidr for cidrs in api.leases().values() for cidr in cidrs} if saved.old.universe else set()
    for cidr, holder in _wanted_leases(saved).items():
        owner = report.owner_of(cidr.partition("/")[0])
        # Addresses in a dead host's ranges cannot be claimed, but no host allocates them either.
        if cidr not in held and (owner is None or owner.is_connected):
            try:
                api.request("PUT", f"/ip/{holder}/{cidr}")
            except RouterError as error:
                return str(error)
    _signal(api, saved)
    done = {entry.origin for entry in report.entries if entry.holder == SIGNAL and not entry.is_deleted}
    late = [label for name, label in others.items() if name not in done]
    return f"{', '.join(late)} must still claim addresses" if late else ""


def _signal(api: RouterApi, saved: State) -> None:
    if saved.old.domain:
        api.request("PUT", f"/name/{SIGNAL}/127.0.0.1", fqdn=f"reverted.weavenet.{saved.old.domain}")


def _restore_names_and_exposure(api: RouterApi, saved: State) -> None:
    """Restore all that the router accepts. Raises: RouterError, which lists the rest."""
    requests = {}
    for cidr, is_masqueraded in saved.exposed.items():
        skip_nat = str(not is_masqueraded).lower()
        requests[f"the exposed address {cidr}"] = partial(api.request, "POST", f"/expose/{cidr}", skipNAT=skip_nat)
    for holder, name, address in saved.records:
        record = f"the DNS record {name} {address} of {holder}"
        requests[record] = partial(api.request, "PUT", f"/name/{holder}/{address}", fqdn=name)
    why, missing = _send_all(requests)
    if missing:
        raise RouterError(f"{why}; not restored: {', '.join(missing)}")


def _send_all(requests: Mapping[str, Callable[[], str]]) -> tuple[str, list[str]]:
    """Send named requests, also after a refusal; return the first error, and the names of those that failed."""
    why, missing = "", dict.fromkeys(requests)
    for name, send in requests.items():
        try:
            send()
            del missing[name]
        except RouterError as error:
            why = why or str(error)
            if isinstance(error.__cause__, TimeoutError):
                # Each further request would wait as long.
                break
    return why, list(missing)


def _point_resolvers(api: RouterApi, saved: State) -> None:
    """Let the containers that weavenet has attached use Weave Net's DNS server, until they restart."""
    if not saved.old.domain:
        return
    server, search = api.request("GET", "/dns-address"), [saved.old.domain]

    def change(text: str) -> str:
        return pointed(text, [server], search) if BEGIN in text else text

    for interface in interfaces.find_all(settings_of(saved.launch).config.bridge)[0]:
        inspected = inspect(interface.container)
        path = "" if inspected is None else inspected.resolv_conf_path
        try:
            change_file(path, interface.container, "resolv.conf", change)
        except HostsError as error:
            log(f"WARNING: {interface.label} cannot resolve container names until it is recreated: {error}")
