"""A running agent and its helpers import nothing.

An upgrade replaces their files before it restarts them. The DNS server and the sleeve have also dropped root, and may
be unable to read those files at all.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from tests.support.labs import NO_AGENT, consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
TWO = lab_file(f"wnli{os.getpid()}", {"A": NO_AGENT, "B": NO_AGENT}, containers=("A.a", "B.b"))
RECORDER = """
import os, sys
log = os.open(__file__ + ".log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
started = os.open(__file__ + ".started", os.O_RDONLY)
class Recorder:
    def find_spec(self, name, *_):
        if os.fstat(started).st_size:
            os.write(log, f"{sys.orig_argv[3]}: {name}\\n".encode())
if not os.fstat(started).st_size:
    sys.meta_path.insert(0, Recorder())
"""
"""A `sitecustomize.py`. It logs the imports of the processes that began before the test wrote to the second file."""
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "db"},
    "spec": {"podSelector": {"matchLabels": {"app": "db"}}},
}
PAGES = ("metrics", "status", "report", "ui/", "health", "no-such-page")


@pytest.fixture
def lab() -> Iterator[Lab]:
    with quiet_lab(TWO) as lab:
        yield lab


def run(lab: Lab, location: str, *args: str) -> str:
    result = lab.run(location, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_daemons_import_nothing_after_their_start(lab: Lab, tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(RECORDER)
    (started := tmp_path / "sitecustomize.py.started").touch()
    options = ("--password", "a long test password", "--no-fastdp")
    docker = ("--proxy", "--plugin", f"--docker-api=unix://{tmp_path}/docker.sock", "-H", f"unix://{tmp_path}/proxy")
    sockets = (f"--plugin-socket={tmp_path}/plugin", f"--plugin-mesh-socket={tmp_path}/mesh")
    run(lab, "A", "env", f"PYTHONPATH={tmp_path}", *lab.launch_command("A"), *options, *docker, *sockets, *consensus(1))
    # The launch does not wait for the sleeve.
    eventually((Path(lab.environment("A")["WEAVE_RUNTIME_DIR"]) / "sleeve.sock").exists)
    started.write_text("yes")

    run(lab, "B", *lab.launch_command("B"), *options, lab.address("A", "B"))
    use_network(lab)
    use_interfaces(lab, tmp_path)
    # The helpers hand their work over to those of the next agent.
    run(lab, "A", "weave", "set", "--log-level", "debug")
    run(lab, "A", "weave", "stop")

    assert (tmp_path / "sitecustomize.py.log").read_text().splitlines() == []


def use_network(lab: Lab) -> None:
    run(lab, "A", "weave", "connect", lab.address("B", "A"))
    lab.attach("A", "a")
    address = lab.attach("B", "b").partition("/")[0]
    eventually(lambda: lab.run("A.a", "ping", "-c1", "-W1", "-s3000", address).returncode == 0)
    run(lab, "A", "weave", "dns-add", address, "-h", "b.weave.local")
    for query in (("b.weave.local",), ("+tcp", "b.weave.local"), ("-x", address), ("SOA", "weave.local")):
        assert run(lab, "A.a", "dig", "+short", "@169.254.53.53", *query)
    run(lab, "A", "weave", "expose")
    run(lab, "A", "weave", "service", "export", "web", "8080", "--to", f"{address}:80")


def use_interfaces(lab: Lab, directory: Path) -> None:
    (directory / "policy.json").write_text(json.dumps(POLICY))
    run(lab, "A", "weave", "policy", "apply", str(directory / "policy.json"))
    for command in ("status connections", "ls", "ps", "why b.weave.local", "at -1s status", "lock"):
        run(lab, "A", "weave", *command.split())
    for page in PAGES:
        run(lab, "A", "curl", "--silent", "--compressed", f"http://127.0.0.1:6784/{page}")
    for name, path in (("proxy", "containers/create"), ("mesh", "Plugin.Activate"), ("mesh", "NetworkDriver.Join")):
        run(lab, "A", "curl", "--silent", "--unix-socket", str(directory / name), "-d{}", f"http://docker/{path}")
