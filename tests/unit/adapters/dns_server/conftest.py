"""Fixtures for the tests of the DNS server."""

from collections.abc import Iterator

import pytest

from tests.unit.adapters.dns_server.server import Server, host_answers, running


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with running() as dns_server:
        dns_server.serve(host_answers("web.weave.local.", ["10.32.0.1"]), is_full_sync=True)
        dns_server.wait_for("web.weave.local.")
        yield dns_server
