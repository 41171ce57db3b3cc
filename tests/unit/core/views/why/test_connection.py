"""Tests that `weave why web db:6379`, on the client's host, names the cause of each usual failure."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from core.containers.description import PAUSED, READY, UNHEALTHY
from core.effects import Ok
from core.events import NameAdd, PolicyExplain, PolicySet, ServiceSet
from core.health.link_quality import LinkQuality
from core.types import Instant, cidr_of
from core.views.why import connection
from tests.unit.core.compose.compose_hosts import ComposeContainer, ComposeHosts
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import HIGH
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.policy_report.shop import GATEWAY

FINE = "the network is fine; if connections fail, check that db listens on 0.0.0.0:6379"
STOPPED = "shop-db-1 is stopped\n  on home, see 'docker logs shop-db-1', and run 'docker start shop-db-1'"
HOST_DOWN = "home, the host of shop-db-1, is unreachable from this host\n  check that home is up"


class Shop(ComposeHosts):
    def web(self, *networks: str, **fields: object) -> ComposeContainer:
        return self.run(self.vps, "shop-web-1", *networks, **fields)

    def db(self, *networks: str, name: str = "shop-db-1", **fields: object) -> ComposeContainer:
        return self.run(self.home, name, *networks, **fields)

    def blog(self, *networks: str) -> None:
        for name in ("blog-web-1", "blog-db-1"):
            self.run(self.vps, name, *networks)

    def deny(self, **labels: str) -> None:
        self.vps.command(PolicySet((policy("closed", {"podSelector": {"matchLabels": labels}}, "shop"),), "anna"))

    def why(self, source: str = "shop-web-1", target: str = "db") -> str:
        self.wait()
        return self.vps.command(PolicyExplain(source, target, "6379"))


STATES: dict[str, tuple[Callable[[Shop], object], str, str]] = {
    "stopped": (lambda it: (it.web(), it.db().stop()), "unreachable", STOPPED),
    "stopped beside another project": (lambda it: (it.web(), it.db().stop(), it.blog()), "unreachable", STOPPED),
    "stopped on weave": (lambda it: (it.web("weave"), it.db("weave").stop(), it.blog("weave")), "unreachable", STOPPED),
    "between two crashes": (lambda it: (it.web(), it.db().change(restart_count=7)), "unreachable", "crash loop"),
    "after a crash": (
        lambda it: (it.web(), it.db().stop(restart_count=7, is_restarting=True)),
        "unreachable",
        "crash loop",
    ),
    "not converted on its host": (
        lambda it: (it.web(), it.db("bridge:shop_default"), it.blog()),
        "unreachable",
        "shop_default is a local bridge on home\n  on home, run 'weave compose-up'",
    ),
    "not converted on the client's host": (
        lambda it: (it.web("bridge:shop_default"), it.db()),
        "unreachable",
        "shop_default is a local bridge on vps\n  on vps, run 'weave compose-up'",
    ),
    "reconnected without aliases": (lambda it: (it.web(), it.db(aliases=())), "allowed", "db resolves within"),
    "only on a new network": (
        lambda it: (it.web("shop_default", "bridge:shop_new"), it.db("bridge:shop_new")),
        "unreachable",
        "shop_new is a local bridge on home\n  on home, run 'weave compose-up'",
    ),
    "sharing only a new network": (
        lambda it: (it.web("shop_front", "bridge:shop_new"), it.db("shop_back", "bridge:shop_new")),
        "unreachable",
        "shop_new is a local bridge on vps\n  run 'weave compose-up'",
    ),
    "in another directory": (lambda it: (it.web(), it.db(name="shop-main-db-1")), "unreachable", "one project name"),
    "in another directory, on weave": (
        lambda it: (it.web("weave", depends_on=("db",)), it.db("weave", name="shop-main-db-1")),
        "unreachable",
        "belongs to the project shop-main",
    ),
    "listening on localhost": (lambda it: (it.web(), it.db(aliases=("db",)), it.blog()), "allowed", FINE),
    "duplicated with its data": (
        lambda it: (it.web(), it.db(has_volume=True), it.run(it.vps, "shop-db-1", has_volume=True)),
        "allowed",
        "runs on several hosts (home, vps): each has its own data",
    ),
    "without power": (lambda it: (it.web(), it.db(), it.blog(), it.disconnect()), "unreachable", HOST_DOWN),
    "without power, still resolving": (lambda it: (it.web(), it.db(), it.disconnect(62)), "unreachable", HOST_DOWN),
    "completed": (lambda it: (it.web(), it.db().stop(has_exited_cleanly=True)), "unreachable", "has completed"),
    "paused": (lambda it: (it.web(), it.db(state=PAUSED)), "unreachable", "'docker unpause shop-db-1'"),
    "unhealthy": (lambda it: (it.web(), it.db(state=UNHEALTHY)), "allowed", "fine, but shop-db-1 is unhealthy"),
    "one replica stopped": (lambda it: (it.web(), it.db(name="shop-db-2").stop(), it.db(state=READY)), "allowed", FINE),
    "client stopped": (lambda it: (it.web().stop(), it.db()), "unreachable", "shop-web-1 is stopped"),
    "both stopped": (lambda it: (it.web().stop(), it.db().stop()), "unreachable", STOPPED),
    "on another network": (lambda it: (it.web(), it.db("shop_back")), "unreachable", "they share no network"),
    "in another subnet": (lambda it: (it.web("weave"), it.db("mine")), "unreachable", "in another subnet"),
    "shared": (lambda it: (it.web("data"), it.db("data", name="infra-db-1")), "allowed", "project infra, not to shop"),
    "shared and stopped": (
        lambda it: (it.web("data"), it.db("data", name="infra-db-1").stop(), it.blog()),
        "unreachable",
        "infra-db-1 is stopped",
    ),
    "denied to a crashing client": (
        lambda it: (it.web().change(restart_count=7), it.db(), it.deny()),
        "denied",
        "closed",
    ),
    "one replica denied": (
        lambda it: (it.web(), it.db(), it.db(name="shop-db-2", policy_labels=("a=b",)), it.deny(a="b")),
        "denied",
        "shop/closed selects shop/shop-db-2",
    ),
}


@pytest.mark.parametrize("state", STATES)
def test_why_names_the_cause_and_both_containers(state: str) -> None:
    shop, (arrange, verdict, cause) = Shop(), STATES[state]
    arrange(shop)
    text = shop.why()
    headline, source, target, *_ = text.splitlines()
    assert headline.startswith(f"{verdict}: "), text
    assert source.startswith("  from shop-web-1 on vps")
    assert "-db-1 on home" in target
    assert cause in text
    assert "blog" not in text
    assert "network connect" not in text
    assert ("is fine" in text) == (verdict == "allowed")


def test_host_without_a_data_path_is_unreachable() -> None:
    shop = Shop(has_data_path=False)
    shop.web(), shop.db()
    assert HOST_DOWN in shop.why()


def test_ambiguous_source_lists_the_candidates_unless_they_are_replicas() -> None:
    shop = Shop()
    shop.web(), shop.db(), shop.run(shop.home, "shop-web-2")
    assert "the source also matches shop-web-2 on home" in shop.why("web")
    shop.blog()
    text = shop.why("web")
    assert text.startswith("no: web is ambiguous")
    assert all(name in text for name in ("blog-web-1 on vps", "shop-web-1 on vps", "shop-web-2 on home"))


def test_name_resolves_as_it_does_for_a_source_on_another_host_or_with_two_networks() -> None:
    shop = Shop()
    web, _, _ = shop.web("shop_front", "shop_default"), shop.db(), shop.blog()
    assert "to shop-web-1 on vps (10.48.12.2)\n" in shop.why("shop-db-1", "web")
    assert FINE in shop.why(web.addresses["shop_front"])
    assert shop.why("shop-db-1", web.addresses["shop_front"]).startswith("unreachable")


def test_private_network_takes_precedence_also_while_its_container_is_stopped() -> None:
    shop = Shop()
    shop.web("weave", "bridge:private"), shop.db("weave", name="blog-db-1")
    own = shop.run(shop.vps, "shop-db-1", "bridge:private")
    assert "to shop-db-1 on vps" in shop.why()
    assert "through Docker's own network private" in shop.why()
    own.stop()
    assert "db is a stopped container" in shop.why()


def test_alias_on_another_network_does_not_resolve() -> None:
    shop = Shop()
    shop.web(), shop.db("shop_default", "shop_back")
    assert "db.shop_back does not resolve for shop-web-1" in shop.why(target="db.shop_back")
    assert "the network is fine" in shop.why(target="DB.shop_default.weave.local.")


def test_notes_name_what_dns_may_do_differently() -> None:
    shop = Shop()
    web, _ = shop.web("weave"), shop.db("weave", "bridge:private")
    shop.vps.attach("unnamed", addresses=("10.32.0.99/24",))
    shop.vps.describe("unnamed")
    assert "name-unnamed does not resolve" in shop.why(target="name-unnamed")
    assert "only home knows them" in shop.why("db", "web")
    assert "no DNS relay" not in shop.why()
    web.change(endpoints=(replace(web.description.endpoints[0], has_relay=False),))
    assert "shop-web-1 has no DNS relay" in shop.why()


@pytest.mark.parametrize(
    ("client", "server", "listen"),
    [
        (("10.2.0.2/24",), ("10.2.0.3/24",), "0.0.0.0:6379"),
        (("10.2.0.2/24", "fd00::2/64"), ("10.2.0.3/24", "fd00::3/64"), "0.0.0.0:6379"),
        (("fd00::2/64",), ("10.2.0.3/24", "fd00::3/64"), "[::]:6379"),
        (("10.2.0.2/24", "fd00::2/64"), ("fd00::3/64",), "[::]:6379"),
    ],
)
def test_server_must_listen_on_ipv6_if_one_end_has_no_ipv4_address(
    client: tuple[str, ...], server: tuple[str, ...], listen: str
) -> None:
    host = DockerHost()
    host.attach("web", "web", addresses=client)
    host.attach("db", "db", addresses=server)
    assert f"check that db listens on {listen}," in host.command(PolicyExplain("web", "db", "6379"))


def test_names_without_a_container() -> None:
    shop = Shop()
    shop.web("weave"), shop.db("weave", aliases=("sql",)).stop()
    shop.vps.command(NameAdd("", "nas", ("192.0.2.1",)))
    shop.vps.command(ServiceSet("api", "export", "81", (), ("app:80",), ""))
    assert "to 192.0.2.1 (not a container" in shop.why(target="nas")
    assert "the service api does not resolve" in shop.why(target="api")
    assert shop.why(target="sql").endswith("stopped or not on the network: shop-db-1 on home")


@pytest.mark.parametrize("text", ["", ".", "@db.shop_default", "weave.local", "{name}", "é" * 300, "a..b"])
def test_strange_arguments_are_refused(text: str) -> None:
    shop = Shop()
    shop.web(), shop.db()
    assert shop.why(source=text).startswith("no: no container named")
    assert shop.why(target=text).startswith("no: no container named")


def test_names_in_suggested_commands_are_quoted() -> None:
    shop = Shop()
    shop.run(shop.vps, "web", "front")
    db = shop.db("a b;c", name="$(db)\x1b")
    assert "docker network connect 'a b;c' web" in shop.why("web", db.description.id)
    db.change(state=PAUSED)
    assert "docker unpause '$(db)?'" in shop.why("web", db.description.id)


def test_why_knows_projects_networks_and_stopped_containers() -> None:
    shop = Shop()
    shop.web("shop_front", "shop_back"), shop.db("shop_back").stop(), shop.db("bridge:shop_back", name="shop-mq-1")
    shop.wait()
    headline, problem, _advice, *containers = shop.vps.why("shop").splitlines()
    assert headline == "the Compose project shop is down: db: no replica is ready: stopped"
    assert problem.startswith("the Docker network shop_back is a local bridge on home")
    assert containers == [
        "shop-db-1 on home is stopped",
        "shop-mq-1 on home is not on a network that spans hosts (local bridge shop_back)",
        "shop-web-1 on vps is ready (shop_back, shop_front)",
    ]
    assert shop.vps.why("shop_front").startswith("the network shop_front (10.48.8.0/24) has containers on vps\n")
    assert shop.vps.why("db") == shop.vps.why("shop-db-1") == "container shop-db-1 on home is stopped"
    assert "similar: shop_back" in shop.vps.why("shop_bakc")


def test_sidecar_and_network_of_the_older_driver() -> None:
    shop = Shop()
    web, _ = shop.web("mine", "shop_front"), shop.db("mine")
    shop.vps.describe("vpn", network_owner=web.description.id)
    assert FINE in shop.why("name-vpn")
    assert shop.vps.why("mine").startswith("the network mine has containers on home, vps")


def test_container_on_two_networks_is_explained_once() -> None:
    shop = Shop()
    shop.web("shop_front", "shop_back").change(restart_count=7)
    text = shop.vps.why("shop-web-1")
    assert [text.count(part) for part in ("container shop-web-1 is on", "is restarting", "runs in it")] == [1, 1, 1]
    assert all(f"/24 to {network}" in text for network in ("shop_front", "shop_back"))


def test_every_replica_of_the_source_is_judged(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    shop.web(policy_labels=("a=b",)), shop.db(), shop.run(shop.home, "shop-web-2")
    assert "differ" not in shop.why("web")
    rule = {"from": [{"podSelector": {"matchLabels": {"a": "b"}}}]}
    shop.vps.command(PolicySet((policy("p", {"podSelector": {}, "ingress": [rule]}, "shop"),), "anna"))
    text = shop.why("web")
    assert text.startswith("denied: shop/shop-web-2")
    assert "the replicas differ: allowed from shop-web-1 on vps" in text
    assert "the replicas differ: denied from shop-web-2 on home" in text
    assert "is fine" not in text
    assert shop.why("shop-web-1").startswith("allowed")
    monkeypatch.setattr(connection, "REPLICAS_MAX", 1)
    assert "not checked: from shop-web-2 on home" in shop.why("web")


def test_replicas_of_the_target_that_differ_are_named() -> None:
    shop = Shop()
    shop.web(), shop.db(), shop.db(name="shop-db-2", policy_labels=("a=b",)), shop.deny(a="b")
    assert "the replicas differ: allowed to shop-db-1 on home" in shop.why()


def test_published_number_is_not_taken_for_the_containers_port() -> None:
    shop = Shop()
    shop.web()
    db = shop.db()
    db.change(endpoints=(*db.description.endpoints, GATEWAY), published=("0.0.0.0 6379 7000/tcp",))
    text = shop.why()
    assert "6379 is the published number of port 7000 of shop-db-1" in text
    assert "is fine" not in text
    db.change(exposed=("6379/tcp",))
    assert FINE in shop.why()


def test_nested_subnet_is_isolated() -> None:
    host = DockerHost()
    host.attach("outer", "outer", addresses=("10.32.0.2/12",))
    host.attach("inner", "inner", addresses=("10.40.1.7/24",))
    assert "subnets are isolated" in host.command(PolicyExplain("outer", "10.40.1.7", "80"))


@pytest.mark.parametrize(
    ("target", "verdict"), [("172.19.0.3", "unreachable"), ("172.19.0.1", "allowed"), ("172.20.0.3", "allowed")]
)
def test_neighbours_on_the_gateway_bridge_are_unreachable(target: str, verdict: str) -> None:
    shop = Shop()
    web = shop.web()
    web.change(endpoints=(*web.description.endpoints, GATEWAY))
    snapshot = shop.vps.replica.snapshot(Instant(shop.vps.book.now_ms, 0))
    answer = connection.explain_connection(snapshot, "web", target, "80", gateway_bridge=cidr_of("172.19.0.1/16"))
    assert answer.text.startswith(verdict)


@pytest.mark.parametrize("networks", [("blog_default", "bridge:proxy"), ("bridge:proxy",)])
@pytest.mark.parametrize("target", ["db", "blog-db-1"])
def test_advice_for_an_external_bridge_names_the_driver(target: str, networks: tuple[str, ...]) -> None:
    shop = Shop()
    shop.web("shop_default", "bridge:proxy"), shop.db(*networks, name="blog-db-1")
    text = shop.why(target=target)
    assert "If proxy is external: on each host, remove its containers" in text
    assert "'docker network create --driver weavenet --ipam-driver null proxy'" in text


def test_import_on_another_network_names_the_option() -> None:
    shop = Shop()
    shop.web()
    warning = shop.vps.command(ServiceSet("nas", "import", "", (), ("192.0.2.7:6379",), ""))
    advice = "run 'weave service rm nas', and import it again with '--network shop_default'; all containers of that"
    assert advice in warning
    assert advice in shop.why(target="nas")
    shop.run(shop.vps, "plain", "weave")
    assert "--network" not in shop.vps.command(ServiceSet("api", "import", "", (), ("192.0.2.7:80",), ""))


def test_replica_behind_a_lossy_link_is_the_one_that_is_explained() -> None:
    shop = Shop()
    shop.web()
    shop.run(shop.home, "shop-web-2")
    shop.run(shop.vps, "shop-db-1", state=UNHEALTHY)
    shop.wait()
    snapshot = shop.vps.replica.snapshot(Instant(shop.vps.book.now_ms, 0))
    reported = replace(snapshot.reported, link_quality={HIGH: LinkQuality(9_000, 0.2, is_loss_lasting=True)})
    reply = connection.explain_connection(replace(snapshot, reported=reported), "web", "db", "6379")
    assert isinstance(reply, Ok)
    assert "from shop-web-2 on home" in reply.text
    assert "keeps losing packets: 20% of round trips; see 'weave doctor'\n  shop-db-1 is unhealthy" in reply.text
