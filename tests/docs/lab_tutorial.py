"""Runs the tutorial of `weave lab` on a machine whose own Docker daemon and agent must stay unchanged."""

import json
import os
import re

from adapters.tools.lab.file import parse
from tests.docs.example_runner import DOCS, run_example
from tests.docs.examples import examples
from tests.docs.machines import IMAGES, Shell
from tests.support.busybox import IMAGE, busybox_image
from tests.support.docker_host import DockerHost, eventually

PAGE = DOCS / "tutorial/partition.md"
LAB = f"wnp{os.getpid()}"
PREPARE = f"""
unset -f docker
weave() {{ shift; command weave lab --lab {LAB} "$@"; }}
mkdir -p /var/tmp/shop && cd /var/tmp/shop
docker context create machine --docker host=unix:///var/run/docker.sock
export DOCKER_CONTEXT=machine
"""
"""The lab gets a name of its own, because all test machines share the cgroups."""
STATE = """
docker ps --all --quiet | busybox xargs docker inspect --format '{{.Name}} {{.State.Pid}}'
docker network ls; docker volume ls; docker images --quiet | sort
weave ps; weave status peers; cat /run/weave/weave.pid /var/lib/weave/config.json /etc/hosts /proc/sys/kernel/hostname
nft --stateless list ruleset; ip -brief link; ip route; ls -i /run/docker/plugins /var/lib/weave-compose
"""
REMAINS = f"""
busybox grep {LAB} /proc/mounts
find /run/netns /run/weavenet-lab /var/lib/weavenet-lab -mindepth 1
find /sys/fs/cgroup -maxdepth 2 -name wnlab-{LAB}
"""


def run_tutorial(machine: DockerHost) -> None:
    """Run the page, with further checks before it removes the lab."""
    machine("weave", "launch")
    machine("docker", "run", "--detach", "--net=weave", "--name=bystander", IMAGE, "httpd", "-f", "-h", "/www")
    for name in ("nginx:alpine", "redis"):
        machine("docker", "import", f"--change=CMD {json.dumps(IMAGES[name].split())}", "-", name, data=busybox_image())
    before, namespaces = machine("sh", "-ec", STATE), used_namespaces(machine)
    with Shell(machine.command("sh")) as shell:
        shell.run(PREPARE)
        try:
            for example in examples(PAGE.read_text("utf-8"), "machine"):
                if example.text == "weave lab down\n":
                    _check_application(shell)
                    _check_isolation(shell)
                    assert machine("sh", "-ec", STATE) == before
                run_example(example, {"machine": shell}, PAGE)
            assert machine("sh", "-c", REMAINS) == ""
            assert used_namespaces(machine) == namespaces
        finally:
            machine("weave", "lab", "down", LAB)
        assert shell.run("ls -A").split() == ["compose.yaml", "lab.toml"]
        assert parse(shell.run("cat lab.toml")).docker
    assert machine("sh", "-ec", STATE) == before
    assert machine("docker", "run", "--rm", "--net=weave", IMAGE, "wget", "-qO-", "bystander") == "hello"


def used_namespaces(machine: DockerHost) -> set[str]:
    """Return the network namespaces that have a process."""
    return set(machine.try_run("sh", "-c", "readlink /proc/[0-9]*/ns/net").stdout.split())


def _check_application(shell: Shell) -> None:
    request = "weave lab exec vps -- docker exec shop-web-1 busybox timeout 5 wget -qO- db:6379"
    eventually(lambda: shell.run(request, is_strict=False) == "hello")
    assert shell.run("busybox wget -Y off -qO- $(weave lab forward vps 8080)") == "hello"
    assert "<html" in shell.run("busybox wget -Y off -qO- $(weave lab forward home)")
    assert shell.run("weave lab exec home -- docker ps --format {{.Names}}") == "shop-db-1"


def _check_isolation(shell: Shell) -> None:
    vps, inode = "weave lab exec vps --", "busybox stat -c %d:%i /var/run/docker.sock"
    mounted = shell.run(f"{vps} docker run --rm -v /var/run/docker.sock:/var/run/docker.sock redis {inode}")
    assert mounted == shell.run(f"{vps} {inode}") != shell.run(inode)
    assert "Read-only" in shell.run(f"! {vps} docker run --rm -v /var/tmp:/data:rw redis sh -c 'echo >/data/file'")
    shell.run(f"{vps} sh -c 'kill -KILL $(cat /run/docker.pid)'")
    eventually(lambda: re.search("(Cannot|failed to) connect", shell.run(f"{vps} docker ps", is_strict=False)))
