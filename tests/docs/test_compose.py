"""Runs the recipes for Compose with real Redis and Traefik, and the oldest supported Docker and Compose."""

from __future__ import annotations

import os
import shlex
from contextlib import ExitStack
from pathlib import Path

from tests.docs import proxy_images
from tests.docs.example_runner import DOCS, run_example
from tests.docs.example_runner import pytestmark as pytestmark
from tests.docs.examples import examples
from tests.docs.machines import WEB_SERVER, Machines, Shell
from tests.support.applications import applications_image
from tests.support.busybox import busybox_image
from tests.support.docker_host import eventually

PAGE = DOCS / "how-to" / "compose.md"
TRAEFIK = """
services:
  traefik:
    image: traefik:v3
    command: [--providers.docker.endpoint=unix:///discovery/docker.sock, --global.checknewversion=false]
    ports: ["127.0.0.1:80:80"]
    volumes: ["/run/weave-discovery:/discovery:ro"]
    networks: [proxy]
networks: {proxy: {external: true}}
"""
REDIS = 'CMD ["redis-server", "--protected-mode", "no", "--repl-diskless-sync-delay", "0"]'


def test_recipes_keep_the_data_and_serve_a_second_project(tmp_path: Path) -> None:
    machines, redis = Machines(tmp_path, f"wnc{os.getpid()}"), applications_image("postgresql", "python3*", "libicu*")
    with ExitStack() as stack:
        stack.callback(machines.end)
        machines.start()
        shells = {host: stack.enter_context(Shell(machines.command(host))) for host in ("host1", "host2")}
        for host, shell in shells.items():
            machines.need_docker(host)
            shell.need_compose()
            serve = f"CMD trap exit TERM; {WEB_SERVER} & wait"
            machines.add_image(host, "nginx:alpine", busybox_image(), "EXPOSE 80", serve)
            machines.add_image(host, "busybox", busybox_image(), 'ENTRYPOINT ["busybox"]')
            machines.add_image(host, "redis", redis, "WORKDIR /data", "VOLUME /data", REDIS)
        proxy_images.add_traefik(machines, "host1", proxy_images.programs())
        host1, host2 = shells.values()
        host1.run(f'ssh() {{ shift; {shlex.join(machines.command("host2"))} -c "$*"; }}')
        for example in examples(PAGE.read_text("utf-8"), "host1"):
            if "backup.rdb" in example.text:
                host1.run("docker compose exec -T db redis-cli set order teapot")
            if "network rm proxy" in example.text:
                host1.run(f"mkdir ~/traefik; cd ~/traefik; echo '{TRAEFIK}' >compose.yaml")
                host1.run("docker network create proxy; docker compose up -d")
            run_example(example, shells, PAGE)

        host1.run("grep -q teapot ~/shop/backup.rdb")
        assert host2.run("docker exec shop-db-1 redis-cli get order") == "teapot"
        assert host1.run("docker ps -af name=shop --format '{{.Names}}' | sort") == "shop-admin-1"
        blog = "curl -s -m 5 -o /dev/null -w '%{http_code}' -H 'Host: blog.example.com' 127.0.0.1"
        eventually(lambda: host1.run(blog, is_strict=False) == "200", "the blog behind Traefik")
        eventually(lambda: "link_status:up" in host2.run("docker exec cache-two-1 redis-cli info"), "the replica")
