"""Serves the web UI with a synthetic network of any size, for tests and previews. It needs no agent and no root.

`python tests/unit/adapters/agent/web_ui/sample_network.py PORT HOSTS CONTAINERS` serves until it is stopped. Names
follow the conventions of Docker, Compose and Kubernetes, so that labels have realistic lengths. The same arguments
always produce the same network.
"""

import asyncio
import hashlib
import json
import math
import random
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass

from aiohttp import web

from adapters.agent.http.cross_site import guarded
from adapters.agent.http.history_text import QueryError
from adapters.agent.web_ui.event_stream import EventStream
from adapters.agent.web_ui.past_snapshots import TopologyHistory
from adapters.agent.web_ui.routes import WebUiRoutes
from adapters.shared.clock import now
from core.config import Config
from core.types import PeerName
from core.version import VERSION
from core.views.topology_map.snapshot import Item, Picture, Section, link_id

SITES = ("ams", "fra", "lon", "nyc", "sin")
SHORT_NAMES = ("ann", "bob", "cat", "dan", "eve")
APPS = (
    ("shop", "web", 8080), ("shop", "db", 5432), ("shop", "cache", 6379), ("billing", "api", 8000),
    ("billing", "worker", 0), ("monitoring", "prometheus", 9090), ("kube-system", "coredns", 53),
    ("search", "index", 9200),
)  # fmt: skip
"""Namespace, service and port."""
NETWORKS = {"billing_default": "10.49.0.0/22", "shop_default": "10.48.0.0/22", "weave": "10.32.0.0/12"}
MESH_MAX = 30
"""The largest number of hosts that form a full mesh; in larger networks, each host has only a few connections."""
SAFE = str.maketrans("0123456789abcdef", "24567489bcdfghjk")
"""Maps hexadecimal digits to the alphabet of Kubernetes' generated name suffixes."""
HISTORY_MS = 26 * 3_600_000


@dataclass(frozen=True, slots=True)
class Sample:
    """A synthetic network that serves as the web UI's data source."""

    hosts: int
    containers: int
    name: str = ""
    """An optional name for the last container, which replaces the generated one."""

    def revision(self) -> object:
        """Return a constant: nothing changes."""
        return 0

    def picture(self) -> Mapping[str, Section]:
        """Return the topology map."""
        return sample(self.hosts, self.containers, self.name)

    async def view(self, compute: Callable[[Callable[[], Picture]], object]) -> object:
        """Call a function with the one that draws the map."""
        return compute(self.picture)

    async def routes(self, host: PeerName) -> Section:
        """Return no routes: the sample has only the links."""
        return {}

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        """Return traffic on some links of the first host."""
        return {
            link_id(_peer(0), _peer(index)): (40 * 12**index + now_ms % 40, 700 * index)
            for index in range(1, min(6, self.hosts))
        }

    async def quality(self) -> Mapping[str, tuple[str, str]]:
        """Return the quality of some links of the first host."""
        figures = (("0.4 ms", "0%"), ("23 ms", "1.2%"), ("8.1 ms", "-"))
        return {
            link_id(_peer(0), _peer(index)): pair for index, pair in zip(range(1, self.hosts), figures, strict=False)
        }


def sample(hosts: int, containers: int, name: str = "") -> Picture:
    """Return the topology map of a synthetic network."""
    rng = random.Random(7)
    hosts_per_site = max(40, math.ceil(hosts / len(SITES)))
    names = [
        f"{SITES[i * len(SITES) // hosts]}-{i % hosts_per_site + 1:02}" if hosts > len(SHORT_NAMES) else SHORT_NAMES[i]
        for i in range(hosts)
    ]
    peers = {_peer(index): _host(index, name, hosts) for index, name in enumerate(names)}
    all_containers = [
        _container(number, rng.randrange(hosts) if number >= hosts else number) for number in range(containers)
    ]
    if name:
        all_containers[-1] = {**all_containers[-1], "name": name}
    apps = [(app, [item for item in all_containers if item["service"] == app[1]]) for app in APPS]
    services = {app[1]: _service(app, items) for app, items in apps if app[2] and items}
    links = dict(_links(hosts, rng))
    return {
        "host": {"me": _me(names[0])},
        "peers": peers,
        "links": links,
        "pairs": {"all": _pairs(peers, links)},
        "containers": {
            **{f"{item['peer']}\t{item['container']}\tethwe": item for item in all_containers},
            f"{_peer(0)}\tweave:expose\tweave": _exposed(),
        },
        "names": dict(_names(all_containers)),
        "services": services,
        "policies": {
            f"{app[0]}/only-{app[1]}": _policy(app, items, all_containers) for app, items in apps[1:3] if items
        },
        "networks": {
            name: {"name": name, "subnets": [subnet], "is_named": name != "weave"} for name, subnet in NETWORKS.items()
        },
        "ranges": dict(_ranges(hosts)),
        "projects": {
            f"{app[0]}\t{app[1]}": _project(app, items) for app, items in apps if items and items[0]["project"]
        },
        "problems": dict(_problems(peers, services)),
        "tries": {},
    }


def _peer(index: int) -> str:
    return f"7e:00:00:00:{index >> 8:02x}:{index & 255:02x}"


def _me(nickname: str) -> Item:
    return {
        "peer": _peer(0), "nickname": nickname, "version": VERSION, "universe": "10.32.0.0/12",
        "domain": "weave.local.", "in_sync": True, "has_password": True, "ring_state": "ready", "disk": "",
        "is_locked": True,
    }  # fmt: skip


def _host(index: int, nickname: str, hosts: int) -> Item:
    is_down = hosts > len(SHORT_NAMES) and index % 37 == 17
    return {
        "nickname": nickname, "version": VERSION, "short_id": index + 1, "is_reachable": not is_down,
        "is_me": index == 0, "via": "" if is_down or index == 0 else _peer(index), "born_ms": 1_795_000_000_000,
        "facts": 200 + index, "addresses": 2**20 // hosts, "active": 30, "parts": [2**20 // hosts],
        "address": f"198.18.{index // 250}.{index % 250 + 1}", "lost_at_ms": 1_798_000_000_000 if is_down else None,
        "is_revoked": False, "admitted_by": "" if index < 2 else "ams-01" if hosts > len(SHORT_NAMES) else "ann",
    }  # fmt: skip


def _pairs(peers: Section, links: Section) -> Item:
    reachable = sum(bool(item["is_reachable"]) for item in peers.values())
    direct = sum(item["state"] == "established" for item in links.values())
    return {"direct": direct, "relayed": math.comb(reachable, 2) - direct, "is_listed": len(peers) <= MESH_MAX}


def _links(hosts: int, rng: random.Random) -> Iterator[tuple[str, Item]]:
    pairs = [(low, high) for high in range(hosts) for low in range(high)]
    if hosts > MESH_MAX:
        pairs = [
            (low, high) for low, high in pairs if high - low == 1 or rng.random() < (0.25 if high - low < 10 else 0.006)
        ]
    for low, high in pairs:
        is_down = hosts > len(SHORT_NAMES) and 17 in (low % 37, high % 37)
        transport = "" if is_down else rng.choice(("fastdp",) * 18 + ("sleeve", "stream"))
        yield (
            link_id(_peer(low), _peer(high)),
            {
                "one": _peer(low), "two": _peer(high), "state": "pending" if is_down else "established",
                "transport": transport, "encrypted": True, "mtu": 1376 if low == 0 else None,
                "why": "", "ends": {},
            },
        )  # fmt: skip


def _container(number: int, host: int) -> Item:
    namespace, service, _port = APPS[number % len(APPS)]
    digest = hashlib.sha256(str(number).encode()).hexdigest()
    is_pod = namespace in ("kube-system", "monitoring", "search")
    network = "weave" if is_pod else f"{namespace}_default"
    first, prefix = NETWORKS[network].split(".0.0/")
    suffix = digest.translate(SAFE)
    name = f"{service}-{suffix[:9]}-{suffix[9:14]}" if is_pod else f"{namespace}-{service}-{number // len(APPS) + 1}"
    return {
        "peer": _peer(host), "container": digest, "workload": f"{namespace}/{name}" if is_pod else "", "name": name,
        "namespace": namespace, "project": "" if is_pod else namespace, "service": service, "ifname": "ethwe",
        "holders": [digest], "networks": [network], "state": _state(number, host),
        "mac": f"02:00:00:00:{number >> 8:02x}:{number & 255:02x}",
        "addresses": [f"{first}.{number // 250}.{number % 250 + 1}/{prefix}"],
        "netns": f"/proc/{1000 + number}/ns/net",
        "ports": ["9153/tcp metrics"] if is_pod else [], "why": "docker", "at_ms": 1_798_000_000_000 + number * 1000,
        "is_up": (number != 3) if host == 0 else None, "waits_for": "an address" if host == 0 and number == 3 else "",
    }  # fmt: skip


def _state(number: int, host: int) -> str:
    return "unreachable" if host % 37 == 17 else "starting" if host == 0 and number == 3 else "ready"


def _exposed() -> Item:
    return {
        "peer": _peer(0), "container": "weave:expose", "workload": "", "name": "", "namespace": "", "service": "",
        "ifname": "weave", "mac": "02:00:00:00:ff:ff", "addresses": ["10.32.99.1/12", "10.61.0.17/22"], "netns": "",
        "ports": [],
        "why": "expose", "at_ms": 1_798_000_000_000, "is_up": True, "waits_for": "", "project": "",
        "holders": ["weave:expose"], "networks": ["shop_default", "weave"], "state": "ready",
        "address_networks": ["weave", "shop_default"], "exposed": ["10.32.99.1/12", "10.61.0.17/22"],
    }  # fmt: skip


def _problems(peers: Section, services: Section) -> Iterator[tuple[str, Item]]:
    lost = {str(item["nickname"]): peer for peer, item in peers.items() if not item["is_reachable"]}
    problems = [("peer-unreachable", name, f"{name} is unreachable") for name in lost]
    problems += (("service", name, f"{name}: {item['trouble']}") for name, item in services.items() if item["trouble"])
    for order, (kind, subject, message) in enumerate(problems):
        yield (
            f"{kind}\t{subject}\t1",
            {
                "kind": kind, "level": "warning", "subject": subject, "peer": lost.get(subject, ""),
                "message": message, "advice": "run 'weave doctor'", "projects": [], "order": order,
            },
        )  # fmt: skip


def _project(app: tuple[str, str, int], items: list[Item]) -> Item:
    return {
        "project": app[0], "service": app[1], "ready": sum(item["state"] == "ready" for item in items),
        "peers": list(dict.fromkeys(str(item["peer"]) for item in items)), "networks": items[0]["networks"],
        "replicas": [{key: item[key] for key in ("peer", "name", "state")} for item in items],
    }  # fmt: skip


def _names(all_containers: list[Item]) -> Iterator[tuple[str, Item]]:
    for item in all_containers:
        if not item["workload"]:
            name, address = f"{item['name']}.weave.local.", _address(item)
            yield (
                f"{item['peer']}\t{item['container']}\t{name}\t{address}",
                {
                    "name": name, "address": address, "peer": item["peer"], "container": item["container"],
                    "is_present": True, "why": "attach", "at_ms": item["at_ms"],
                },
            )  # fmt: skip


def _address(item: Item) -> str:
    addresses = item["addresses"]
    assert isinstance(addresses, list), "_container() builds a list"
    return str(addresses[0]).partition("/")[0]


def _service(app: tuple[str, str, int], items: list[Item]) -> Item:
    _, name, port = app
    endpoints = [
        {
            "address": _address(item),
            "port": port,
            "peer": item["peer"],
            "trouble": "refused" if name == "index" and not index else "",
        }
        for index, item in enumerate(items[:40])
    ]
    return {
        "name": name, "kind": "export" if name == "web" else "import", "protocol": "tcp", "port": port, "hosts": [],
        "port_text": f"{port}/tcp",
        "targets": [f"{name}:{port}"], "endpoints": endpoints, "at_ms": 1_798_000_000_000,
        "trouble": "one endpoint is unhealthy" if name == "index" else "", "network": "weave",
        "advice": "", "caveats": [], "lost_hosts": [], "keeps_client_address": True,
    }  # fmt: skip


def _policy(app: tuple[str, str, int], items: list[Item], all_containers: list[Item]) -> Item:
    siblings = [item for item in all_containers if item["namespace"] == app[0] and item["service"] != app[1]]
    clients = {
        "ports": "80/tcp", "containers": _keys(siblings), "has_all_neighbours": False, "addresses": [], "only_for": [],
    }  # fmt: skip
    return {
        "name": f"{app[0]}/only-{app[1]}", "kind": "NetworkPolicy", "selects": _keys(items),
        "ingress": [clients], "egress": "not restricted by this policy", "uncovered": [],
        "problem": "", "author": "ann", "at_ms": 1_798_000_000_000,
    }  # fmt: skip


def _keys(items: list[Item]) -> list[str]:
    return [f"{item['peer']}\t{item['container']}" for item in items]


def _ranges(hosts: int) -> Iterator[tuple[str, Item]]:
    size = 2**20 // hosts
    for index in range(hosts):
        lo, hi = (f"10.{32 + (at >> 16)}.{at >> 8 & 255}.{at & 255}" for at in (index * size, index * size + size - 1))
        yield (
            lo,
            {
                "lo": lo, "hi": hi, "size": size, "peer": _peer(index), "generation": 0, "epoch": 1,
                "part": "10.32.0.0/12", "start": index / hosts, "end": (index + 1) / hosts,
            },
        )  # fmt: skip


class SampleHistory(TopologyHistory):
    """A history in which the network grew by one host at a time."""

    def __init__(self, network: Sample) -> None:
        super().__init__(Config(PeerName(_peer(0)), "ann"), None)
        object.__setattr__(self, "network", network)

    def then(self, at: str, since: str = "") -> str:
        """Return the network as it was at a time, in ms since 1970. Raises: QueryError."""
        if not at.isdigit():
            raise QueryError(f"{at!r} is no time")
        network: Sample = object.__getattribute__(self, "network")
        share = 1 - (now().wall_ms - int(at)) / HISTORY_MS
        response = {
            "at_ms": int(at), "learnt_ms": int(at), "since_ms": int(since or at), "entry": 1, "is_stepped": False,
            "gap": "", "news": [],
            "picture": sample(max(1, math.ceil(share * network.hosts)), max(1, int(share * network.containers))),
        }  # fmt: skip
        return json.dumps(response)

    def columns(self, now_ms: int) -> str:
        """Return the histogram of changes over time."""
        counts = [int(abs(math.sin(index / 9)) * 30) if index % 7 else 0 for index in range(240)]
        return json.dumps({"begin_ms": now_ms - HISTORY_MS, "end_ms": now_ms, "columns": counts, "gaps": []})


def routes_for(network: Sample, history: TopologyHistory | None = None) -> WebUiRoutes:
    """Return the web UI of a network, by default with a synthetic history."""
    return WebUiRoutes(EventStream(network), history or SampleHistory(network))


async def serve(port: int, page: WebUiRoutes, is_served: Callable[[int], Awaitable[None]]) -> None:
    """Serve a network on a loopback port (0 for any); call `is_served` with the port, and stop when it returns."""
    app = web.Application()
    for method, path, handler, _ in page.routes():
        app.add_routes([web.route(method, path, guarded(handler, "127.0.0.1"))])
    runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        await is_served(runner.addresses[0][1])
    finally:
        await page.close()
        await runner.cleanup()


async def _forever(port: int) -> None:
    print(f"http://127.0.0.1:{port}/", flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    chosen = Sample(int(sys.argv[2]), int(sys.argv[3]), *sys.argv[4:])
    asyncio.run(serve(int(sys.argv[1]), routes_for(chosen), _forever))
