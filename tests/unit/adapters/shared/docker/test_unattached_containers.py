"""Tests the report of Docker containers that are not attached to the overlay, with a reason and a remedy for each."""

from __future__ import annotations

from typing import Any

from adapters.shared.docker.client import Missing
from adapters.shared.docker.unattached_containers import off_network

CONTAINERS: dict[str, tuple[str, dict[str, Any]]] = {
    "attached": ("default", {}),
    "plugged": ("weave", {}),
    "sidecar": ("container:attached", {}),
    "removed": ("default", {}),
    "lost": ("default", {}),
    "detached": ("bridge", {"Entrypoint": ["/w/w", "sh"]}),
    "declined": ("default", {"Env": ["WEAVE_CIDR=none"]}),
    "shop": ("shop_default", {"Labels": {"com.docker.compose.project": "shop"}}),
    "monitor": ("host", {}),
}


def described(name: str) -> dict[str, Any]:
    mode, config = CONTAINERS[name]
    networks = {"NetworkSettings": {"Networks": {mode: {"EndpointID": name}}}, "HostConfig": {"NetworkMode": mode}}
    return {"Id": name, "Name": f"/{name}", "State": {"Pid": 7}, "Config": config, **networks}


def look(path: str) -> Any:
    name = path.split("/")[2]
    if name == "removed":
        raise Missing(404, "No such container")
    return [described(name) for name in CONTAINERS] if name == "json" else described(name)


def test_each_unattached_container_is_reported_with_a_reason_and_a_remedy() -> None:
    found = {one.name: one for one in off_network(look, ("attached", "endpoint-plugged"))}
    intended = {name: one.is_intended for name, one in found.items()}
    assert intended == {"declined": True, "detached": False, "lost": False, "monitor": True, "shop": True}
    assert "without the proxy" in found["lost"].why
    assert "'weave attach lost'" in found["lost"].remedy
    assert "without the proxy" not in found["detached"].why
    assert "network_mode: bridge" in found["shop"].remedy
    assert "weave expose" in found["monitor"].remedy
