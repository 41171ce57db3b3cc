"""Weave Net's router on a fake host, from what was recorded of version 2.8.1."""

import json
from pathlib import Path
from typing import Any

from adapters.shared.weave_net.report import parse_report
from adapters.tools.migration.router import Router
from tests.unit.adapters.command.fake_servers import FakeHost

REPORT_TEXT = (Path(__file__).parents[4] / "docker/weave_net/report-host2.json").read_text()
"""The report of host2, which is connected to host1 and host3."""
REPORT = parse_report(json.loads(REPORT_TEXT))


def add_router(host: FakeHost, *args: str, is_running: bool = False, **fields: Any) -> Router:
    """Give the host's Docker daemon the router's container; `fields` are those of `docker inspect`."""
    state = {"Running": is_running, "Pid": int(is_running)}
    description = {"Id": "ab" * 32, "Name": "/weave", "Path": "/home/weave/weaver", "Args": args, "State": state}
    host.docker.responses["GET /containers/weave/json"] = {**description, "HostConfig": {}, **fields}
    router = Router.find()
    assert router is not None
    return router
