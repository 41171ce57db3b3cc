"""Tests what `weave stop` and `weave reset` do about the containers and networks that depend on the Docker plugin."""

from dataclasses import replace

import pytest

from adapters.command import lifecycle
from adapters.command.docker_queries import containers_by_network
from adapters.command.docker_release import release_networks
from adapters.shared.last_launch import settings_of
from adapters.shared.options.docker_plugin import LOCAL, DriverSocket, PluginOptions
from core.views.hosts import hosts
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, BOB, Hosts

ID = "0123456789ab" + "c" * 52
NETWORKS = (
    {"Name": "weave", "Driver": "weavemesh"},
    {"Name": "by-hand", "Driver": "weavemesh"},
    {"Name": "shop_mesh", "Driver": "weavemesh", "Labels": {"com.docker.compose.network": "mesh"}},
    {"Name": "proxy", "Driver": "weavenet"},
    {"Name": "shop_local", "Driver": "bridge", "Labels": {"com.docker.compose.network": "local"}},
)


@pytest.fixture
def plugin(fake_host: FakeHost) -> PluginOptions:
    """The options of a running plugin, whose daemon has the container `web` on each of `NETWORKS`."""
    networks = [{"Id": network["Name"], "Scope": LOCAL, **network} for network in NETWORKS]
    fake_host.docker.responses["GET /networks"] = networks
    for network in networks:
        fake_host.docker.responses[f"GET /networks/{network['Id']}"] = {"Containers": {ID: {"Name": "web"}}}
    options = settings_of(["--name=::1", "--plugin"]).of(PluginOptions)
    assert options is not None
    drivers = tuple(DriverSocket(name, LOCAL, str(fake_host.runtime)) for name in ("weavemesh", "weavenet"))
    return replace(options, drivers=drivers)


@pytest.mark.usefixtures("plugin")
def test_stop_warns_about_containers_that_depend_on_the_plugin(capsys: pytest.CaptureFixture[str]) -> None:
    lifecycle._warn_of_attached(["--name=::1", "--plugin"])
    stderr = capsys.readouterr().err
    assert stderr.startswith(
        'WARNING: the following containers are still attached to network "weave":\n  0123456789ab\n'
    )
    assert '"shop_mesh"' in stderr
    assert "shop_local" not in stderr
    lifecycle._warn_of_attached(["--name=::1", "--plugin=false"])
    assert capsys.readouterr().err == "", "there is no warning if the plugin is disabled"


def test_unreachable_docker_daemon_yields_no_attached_containers(fake_host: FakeHost) -> None:
    assert containers_by_network(f"unix://{fake_host.runtime}/none", ["weavemesh"]) == {}


def test_reset_disconnects_containers_but_keeps_networks_that_have_settings_of_their_own(
    fake_host: FakeHost, plugin: PluginOptions, capsys: pytest.CaptureFixture[str]
) -> None:
    fake_host.docker.responses["POST /networks/weave/disconnect"] = Refusal(500, "busy")
    release_networks(plugin)
    assert [change.partition(" {")[0] for change in fake_host.docker.changes] == [
        "POST /networks/weave/disconnect",
        "POST /networks/by-hand/disconnect",
        "POST /networks/shop_mesh/disconnect",
        "DELETE /networks/shop_mesh",
        "POST /networks/proxy/disconnect",
        "DELETE /networks/proxy",
    ]
    stderr = capsys.readouterr().err
    assert "Docker may pause when it removes container web" in stderr
    assert "by-hand is kept" in stderr


@pytest.mark.parametrize(
    ("transport", "is_terminal", "text"),
    [("sleeve", False, "stops now on 1 of 1"), ("fastdp", True, "in about a minute"), ("fastdp", False, "")],
)
def test_stop_says_when_traffic_ends(
    fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch, transport: str, is_terminal: bool, text: str
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(lifecycle, "warn", warnings.append)
    monkeypatch.setattr(lifecycle, "is_terminal", lambda: is_terminal)
    sample = Hosts()
    sample.link(ANN, BOB, transport)
    past = past_of(sample)
    fake_host.agent.responses["GET /hosts"] = hosts(past.describe(), past.context.facts)
    lifecycle._warn_of_interruption()
    assert [text in warning for warning in warnings] == [True] * bool(text)


@pytest.mark.parametrize("holder", [ID, f"endpoint-{ID}"])
def test_proxy_is_mentioned_only_if_it_is_used(
    fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], holder: str
) -> None:
    monkeypatch.setattr(lifecycle, "is_terminal", lambda: True)
    (fake_host.runtime / lifecycle.PROXY_SOCKET).touch()
    fake_host.agent.responses["GET /ps"] = f"{holder} 02:00:00:00:00:01 10.32.0.1/12\n"
    lifecycle._remind_of_shells()
    assert ("weave env --restore" in capsys.readouterr().err) == (holder == ID)
