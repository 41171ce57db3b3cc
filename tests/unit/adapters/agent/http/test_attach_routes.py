"""Tests the routes that attach containers and expose the host."""

from pathlib import Path

import pytest

from core.events import AttachRequested
from core.kernel.plan import EXPOSED
from core.types import RequestId
from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.sample_hosts import host_with_web

WEB = [("container", "web"), ("ifname", "ethwe")]


def test_attach_keeps_the_order_of_addresses_and_defaults_to_a_multicast_route(tmp_path: Path) -> None:
    form = [*WEB, ("netns", "/n"), ("address", "net:default"), ("address", "10.2.1.1/24")]
    event = AttachRequested(RequestId(1), "web", "ethwe", "/n", ("net:default", "10.2.1.1/24"), multicast_route=True)
    assert send(tmp_path, "POST /attach", form) == (200, "done", [event])


@pytest.mark.parametrize("has_docker", [False, True])
def test_manual_attach_is_kept_for_a_restart_only_if_docker_is_watched(tmp_path: Path, has_docker: bool) -> None:
    args = [f"--docker-api=unix://{tmp_path}/docker.sock"] if has_docker else []
    (event,) = send(tmp_path, "POST /attach", [*WEB, ("hand", "true")], args=args).sent
    assert event.is_by_hand == has_docker


@pytest.mark.parametrize(("requested", "used"), [("link", "known"), ("other", "other"), ("missing", "missing")])
def test_another_path_of_an_attached_namespace_is_replaced_by_the_known_one(
    tmp_path: Path, requested: str, used: str
) -> None:
    (tmp_path / "known").touch()
    (tmp_path / "other").touch()
    (tmp_path / "link").symlink_to("known")
    form = [*WEB, ("netns", str(tmp_path / requested))]
    (event,) = send(tmp_path, "POST /attach", form, playbook=host_with_web(str(tmp_path / "known")).book).sent
    assert event.netns == str(tmp_path / used)


@pytest.mark.parametrize(("query", "masquerade"), [("", True), ("?skipNAT=true", False)])
def test_expose_of_weave_nets_api_masquerades_unless_nat_is_skipped(
    tmp_path: Path, query: str, masquerade: bool
) -> None:
    status, _, (event,) = send(tmp_path, f"POST /expose/10.2.1.1/24{query}")
    assert (status, (event.container, event.ifname)) == (204, EXPOSED)
    assert (event.addresses, event.masquerade) == (("10.2.1.1/24",), masquerade)
