"""Runs README's commands on two hosts, with real Docker, Compose and Traefik."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path

from tests.docs import proxy_images
from tests.docs.example_runner import ROOT, run_page
from tests.docs.example_runner import pytestmark as pytestmark
from tests.docs.machines import Machines, Shell
from tests.support.busybox import busybox_image
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually


def test_readme_leads_to_a_compose_stack_on_two_hosts_behind_traefik(tmp_path: Path) -> None:
    programs = proxy_images.programs()
    machines = Machines(tmp_path, f"wnq{os.getpid()}")
    with ExitStack() as stack:
        stack.callback(machines.end)
        machines.start()
        shells = {host: stack.enter_context(Shell(machines.command(host))) for host in ("host1", "host2")}
        for host in shells:
            machines.need_docker(host)
            proxy_images.add_traefik(machines, host, programs)
            page = f"CMD echo {host} >/www/index.html; exec httpd -f -p 80 -h /www"
            machines.add_image(host, "nginx", busybox_image(), "EXPOSE 80", page)
        run_page(ROOT / "README.md", shells)
        requests = "for _ in 1 2 3 4; do curl -s -m 10 -H 'Host: shop.example.com' http://localhost/ || :; done"
        for shell in shells.values():
            eventually(lambda: set(shell.run(requests).split()) == set(shells), timeout_s=SLOW_TIMEOUT_S)  # noqa: B023
