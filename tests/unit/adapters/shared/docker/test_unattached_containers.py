"""Tests the report of Docker containers that are not attached to the overlay, with a reason and a remedy for each."""

from typing import Any

from adapters.shared.docker.client import Missing
from adapters.shared.docker.container import parse_container
from adapters.shared.docker.unattached_containers import explain_unattached, off_network

CONTAINERS: dict[str, tuple[str, dict[str, Any]]] = {
    "attached": ("default", {}),
    "plugged": ("weave", {}),
    "cut": ("weave", {}),
    "sidecar": ("container:attached", {}),
    "removed": ("default", {}),
    "lost": ("default", {}),
    "detached": ("bridge", {"Entrypoint": ["/w/w", "sh"]}),
    "declined": ("default", {"Env": ["WEAVE_CIDR=none"]}),
    "shop": ("shop_default", {"Labels": {"com.docker.compose.project": "shop", "com.docker.compose.config-hash": "1"}}),
    "monitor": ("host", {}),
    "nomad_init": ("none", {}),
    "weave-gateway": ("weave-gateway", {}),
}


def inspected(name: str) -> dict[str, Any]:
    mode, config = CONTAINERS[name]
    networks = {
        "NetworkSettings": {"Networks": {mode: {"EndpointID": name, "NetworkID": mode}}},
        "HostConfig": {"NetworkMode": mode},
    }
    return {"Id": name, "Name": f"/{name}", "State": {"Pid": 7}, "Config": config, **networks}


def docker_get(path: str) -> Any:
    if path == "/networks":
        return [{"Id": "weave", "Driver": "weavemesh"}, {"Id": "shop_default", "Driver": "bridge"}]
    name = path.split("/")[2]
    if name == "removed":
        raise Missing(404, "No such container")
    return [inspected(name) for name in CONTAINERS] if name == "json" else inspected(name)


def test_each_unattached_container_is_reported_with_a_reason_and_a_remedy() -> None:
    unattached = {container.name: container for container in off_network(docker_get, ("attached", "endpoint-plugged"))}
    intended = {name: container.is_intended for name, container in unattached.items()}
    assert intended == {"cut": False, "declined": True, "detached": False, "lost": False, "monitor": True, "shop": True}
    assert "'docker network connect weave lost'" in unattached["lost"].remedy
    assert "'weave compose-up'" in unattached["shop"].remedy
    assert not [item for item in unattached.values() if "proxy" in item.why + item.remedy]
    assert "weave expose" in unattached["monitor"].remedy
    assert unattached["cut"].remedy == "run 'docker restart cut'"


def test_proxy_is_named_after_the_network_on_a_host_that_uses_it() -> None:
    unattached = {container.name: container for container in off_network(docker_get, ("ab" * 32,))}
    assert "without the proxy" in unattached["lost"].why
    assert unattached["lost"].remedy.index("--net=weave") < unattached["lost"].remedy.index("'weave attach lost'")
    assert "without the proxy" not in unattached["detached"].why


def test_service_with_a_network_mode_must_lose_it_before_a_conversion() -> None:
    service = parse_container({**inspected("shop"), "HostConfig": {"NetworkMode": "bridge"}})
    assert explain_unattached(service, (), ()).remedy.startswith("remove 'network_mode: bridge' from its service")
