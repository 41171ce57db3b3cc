"""Tests how `weave import` finds the clients of Weave Net's Docker proxy."""

import os
import shutil
import socket
from types import SimpleNamespace

import pytest

from adapters.shared.weave_net.router_options import RouterOptions
from adapters.tools.migration import proxy_clients


@pytest.mark.skipif(shutil.which("ss") is None, reason="ss is not installed")
@pytest.mark.parametrize("kind", ["unix", "tcp"])
def test_only_open_clients_of_the_proxy_are_listed(tmp_path_factory: pytest.TempPathFactory, kind: str) -> None:
    path = str(tmp_path_factory.mktemp("proxy") / "s")
    family, address = (socket.AF_UNIX, path) if kind == "unix" else (socket.AF_INET, ("127.0.0.1", 0))
    with socket.create_server(address, family=family) as proxy, socket.socket(family) as client:
        listener = f"unix://{path}" if kind == "unix" else f"tcp://0.0.0.0:{proxy.getsockname()[1]}"
        router = SimpleNamespace(options=RouterOptions(["-H", listener]))
        assert proxy_clients.open_clients(router) == []
        client.connect(proxy.getsockname())
        with proxy.accept()[0]:
            (described,) = proxy_clients.open_clients(router)
    assert described.startswith(f"PID {os.getpid()} (")
