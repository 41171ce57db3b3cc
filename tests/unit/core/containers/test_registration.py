"""Tests the DNS names and policy labels of containers on the plugin's networks."""

import re
from dataclasses import replace

import pytest

from core.containers.description import READY, Description, Endpoint
from core.containers.names import network_label
from core.containers.registration import TIMER
from core.dns import registry
from core.dns.records import network_key
from core.events import (
    AttachRequested,
    ContainerGone,
    ContainerInspected,
    ContainersListed,
    NameAdd,
    NameLookup,
    NameRemove,
)
from core.policy.workloads import workload_of
from core.types import Instant
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import ME

HOLDER = "endpoint-1"


def web(host: DockerHost, *aliases: str) -> Description:
    endpoints = (host.plug(HOLDER, "10.32.0.7/24", aliases=aliases),)
    description = Description("a", "web", READY, True, endpoints, "shop", namespace="shop", policy_labels=("app=web",))
    host.happens(ContainerInspected(description))
    return description


def names(host: DockerHost) -> list[str]:
    return [entry.name.removesuffix(".weave.local.") for entry in host.replica.describe(Instant(0, 0)).names]


def test_names_and_labels_follow_the_description_and_end_with_the_attachment() -> None:
    host = DockerHost()
    description = web(host, "api")
    assert names(host) == ["api", "web"]
    host.happens(ContainerInspected(replace(description, name="other")))
    workload = workload_of(host.replica.facts, ME, HOLDER)
    assert (names(host), workload.name) == (["api", "other"], "other")
    assert (workload.namespace, workload.labels) == ("shop", ("app=web",))
    host.happens(ContainerGone(HOLDER))
    host.happens(ContainerInspected(description))
    assert (names(host), workload_of(host.replica.facts, ME, HOLDER)) == ([], None)


def test_next_agent_keeps_them_whatever_docker_lists() -> None:
    web(host := DockerHost())
    restarted = DockerHost(host)
    restarted.happens(ContainersListed(()))
    assert names(restarted) == ["web"]
    assert workload_of(restarted.replica.facts, ME, HOLDER) is not None


def test_repeated_description_does_not_restore_a_name_that_the_user_has_removed() -> None:
    description = web(host := DockerHost(), "api")
    host.command(NameRemove("", "api", ()))
    host.happens(ContainerInspected(description))
    assert names(host) == ["web"]


def test_without_dns_only_the_labels_are_published() -> None:
    web(host := DockerHost(dns=False), "api.example")
    assert (host.replica.zone.answers("api.example."), names(host), host.relays) == (None, [], {})
    assert workload_of(host.replica.facts, ME, HOLDER) is not None


def test_alias_outside_the_domain_exists_only_for_its_project() -> None:
    web(host := DockerHost(), "api.example.com")
    assert names(host) == ["web"]
    assert host.replica.zone.answers("api.example.com.").is_in_projects
    lookups = [host.command(NameLookup("api.example.com", project=project)) for project in ("shop", "blog", "")]
    assert (lookups[:2], "is not in the domain" in lookups[2]) == (["10.32.0.7", ""], True)


def test_names_are_registered_once_there_is_room(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(registry, "NAMES_MAX", 0)
        web(host := DockerHost())
    assert names(host) == []
    host.process(host.book.fire_timer(TIMER))
    assert names(host) == ["web"]


def test_late_description_from_before_the_container_joined_keeps_its_labels() -> None:
    web(host := DockerHost())
    host.happens(ContainerInspected(Description("a", "web", READY)))
    assert workload_of(host.replica.facts, ME, HOLDER).labels == ("app=web",)


@pytest.mark.parametrize("network", ["shop", "Shop", "jitsi_meet.jitsi"])
def test_names_on_a_named_network_are_qualified_with_its_docker_name(network: str) -> None:
    host = DockerHost()
    cidr = host.send_request(lambda request: AttachRequested(request, HOLDER, "ethwe", "", (), True, network=network))
    endpoint = Endpoint(network, HOLDER, cidr, is_ours=True, is_named=True)
    host.happens(ContainerInspected(Description("a", "web", READY, True, (endpoint,))))
    (answer,) = host.replica.zone.answers(network_key(f"web.{network_label(network)}.")).hosts
    assert answer.name == f"web.{network}."
    assert host.command(NameLookup(f"web.{network}")) == cidr.partition("/")[0]


def test_alarm_about_a_shared_mac_address_names_the_containers() -> None:
    host = DockerHost()
    for ident, cidr in (("a", "10.32.0.7/24"), ("b", "10.32.0.8/24")):
        attach = AttachRequested(0, f"endpoint-{ident}", "ethwe", "", (cidr,), True, mac="02:57:0a:20:00:07")
        host.send_request(lambda request, attach=attach: replace(attach, request=request))
        host.describe(ident, endpoints=(Endpoint("weave", attach.container, cidr, True),), namespace="default")
    (alarm,) = host.replica.describe(Instant(0, 0)).alarms
    assert re.match(r"container name-a on \S+ and container name-b on", alarm)


def test_added_name_ends_with_its_address_and_returns_with_the_next_start() -> None:
    host, ident = DockerHost(), "c" * 64
    host.describe(ident, endpoints=(host.plug(HOLDER, "10.32.0.7/24"),))
    host.command(NameAdd(ident, "shop", ("10.32.0.7",)))
    host = DockerHost(host)
    assert host.command(NameLookup("shop")) == "10.32.0.7"
    host.happens(ContainerGone(HOLDER))
    assert host.command(NameLookup("shop")) == ""
    host.describe(ident, endpoints=(host.plug("endpoint-2", "10.32.0.8/24"),))
    assert host.command(NameLookup("shop")) == "10.32.0.8"
