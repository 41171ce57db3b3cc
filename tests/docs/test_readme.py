"""Runs README's commands on two hosts, with real Docker and Compose."""

import os
from contextlib import ExitStack
from pathlib import Path

from tests.docs.example_runner import ROOT, run_page
from tests.docs.example_runner import pytestmark as pytestmark
from tests.docs.machines import Machines, Shell


def test_readme_leads_to_an_isolated_compose_stack_on_two_hosts(tmp_path: Path) -> None:
    machines = Machines(tmp_path, f"wnq{os.getpid()}")
    with ExitStack() as stack:
        stack.callback(machines.end)
        machines.start()
        shells = {host: stack.enter_context(Shell(machines.command(host))) for host in ("host1", "host2")}
        for host in shells:
            machines.need_docker(host)
            shells[host].need_compose()
        run_page(ROOT / "README.md", shells)
        shells["host2"].run("docker compose up -d")
        assert shells["host2"].run("docker ps --format '{{.Image}}'") == "nginx:alpine"
        database = shells["host2"].run("weave dns-lookup --project shop db")
        assert "100% packet loss" in shells["host2"].run(
            f"! docker run --rm --net=weave alpine ping -c1 -W1 {database}"
        )
