"""Tests that no write to a real etcd cluster on the overlay fails while agents are upgraded, killed and relaunched.

etcd members send heartbeats every 100 ms. After a second without one they elect a new leader, which fails the writes in
flight. The three members run on three hosts in a line, so two of them communicate through the third.
"""

import base64
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from datapath.netns import run_in
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.nightly("further third-party programs"),
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed (Debian: etcd-server)"),
]
NAME = f"wne{os.getpid()}"
HOSTS = "ABC"
WRITE_TIMEOUT_S = 30.0
"""etcd itself fails a write sooner, with an error, if its members lose contact for a few seconds."""
PAUSE_S = 0.02
SETTLED_S = 1.0
"""How long writes continue before and after each agent is replaced."""
WRITES_MIN = 50
ATTEMPTS_MAX = 3


class Writer:
    """Writes to one member almost continuously, and records the failures."""

    def __init__(self, namespace: str, address: str) -> None:
        self._namespace, self._address = namespace, address
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=run_in, args=(namespace, self._run))
        self.written = 0
        self.failures: list[str] = []
        self._thread.start()

    def end(self) -> None:
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        connection = http.client.HTTPConnection(self._address, 2379, timeout=WRITE_TIMEOUT_S)
        while not self._stopped.wait(PAUSE_S):
            value = base64.b64encode(str(self.written).encode()).decode()
            try:
                connection.request("POST", "/v3/kv/put", json.dumps({"key": "a2V5", "value": value}))
                response = connection.getresponse()
                body = response.read().decode()
            except (OSError, http.client.HTTPException) as error:
                self.failures.append(repr(error))
                connection.close()
                continue
            if response.status == http.client.OK:
                self.written += 1
            else:
                self.failures.append(body.strip())
        connection.close()


@pytest.fixture(scope="module", params=[(), ("--password", "wfvAwt7sj")], ids=["plain", "encrypted"])
def lab(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    launch = ("--no-discovery", "--proxy=false", *consensus(3), *request.param)
    text = lab_file(NAME, HOSTS, launch=launch, attached=[f"{host}.member" for host in HOSTS])
    with quiet_lab(text) as lab, ExitStack() as stack:
        addresses = {host: address(lab, host) for host in HOSTS}
        cluster = ",".join(f"{host}=http://{member_ip}:2380" for host, member_ip in addresses.items())
        for host, member_ip in addresses.items():
            process = start_member(lab, host, member_ip, cluster, tmp_path_factory.mktemp(f"etcd-{host}"))
            stack.callback(process.wait)
            stack.callback(process.kill)
        eventually(lambda: all(is_healthy(lab, host, addresses[host]) for host in HOSTS))
        yield lab


def start_member(lab: Lab, host: str, member_ip: str, cluster: str, data: Path) -> subprocess.Popen[bytes]:
    peers, clients = f"http://{member_ip}:2380", f"http://{member_ip}:2379"
    args = ("etcd", "--name", host, "--data-dir", str(data), "--initial-cluster", cluster, "--unsafe-no-fsync")
    args += ("--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers)
    args += ("--listen-client-urls", clients, "--advertise-client-urls", clients)
    with (data.parent / f"{host}.log").open("wb") as log:
        return subprocess.Popen(lab.command(f"{host}.member", *args), stdout=log, stderr=log)


def address(lab: Lab, host: str) -> str:
    match = re.search(r"inet (\S+)/", lab.run(f"{host}.member", "ip", "-4", "addr", "show", "ethwe").stdout)
    assert match
    return match[1]


def is_healthy(lab: Lab, host: str, member_ip: str) -> bool:
    def check() -> bool:
        connection = http.client.HTTPConnection(member_ip, 2379, timeout=1)
        try:
            connection.request("GET", "/health")
            return json.loads(connection.getresponse().read()).get("health") == "true"
        except OSError, ValueError:
            return False
        finally:
            connection.close()

    return run_in(str(lab.namespace(host, "member").path), check)


def upgrade(lab: Lab, host: str) -> None:
    result = lab.run(host, "weave", "upgrade", "--force", *password_of(lab), timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr


def kill_and_launch(lab: Lab, host: str) -> None:
    pid = agent_process.running_pid(lab_kernel.directory(NAME, host) / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(pid))
    lab.launch(host)


def password_of(lab: Lab) -> tuple[str, ...]:
    launch = lab.file.hosts[0].launch or ()
    return launch[launch.index("--password") :][:2] if "--password" in launch else ()


def failures_while(lab: Lab, restart: Callable[[Lab, str], None]) -> list[str]:
    """Write on all hosts while `restart` is applied to each in turn, and return the failures."""
    writers = [Writer(str(lab.namespace(host, "member").path), address(lab, host)) for host in HOSTS]
    try:
        for host in HOSTS:
            time.sleep(SETTLED_S)
            restart(lab, host)
        time.sleep(SETTLED_S)
    finally:
        for writer in writers:
            writer.end()
    assert min(writer.written for writer in writers) > WRITES_MIN
    return [failure for writer in writers for failure in writer.failures]


@pytest.mark.parametrize("restart", [upgrade, kill_and_launch])
def test_no_etcd_write_fails_while_agents_are_replaced(lab: Lab, restart: Callable[[Lab, str], None]) -> None:
    # On a busy machine, etcd's members may get no CPU time for a second, and then elect a new leader by themselves.
    # An interruption that the agents cause would fail every attempt.
    failures = [failures_while(lab, restart)]
    while failures[-1] and len(failures) < ATTEMPTS_MAX:
        eventually(lambda: all(is_healthy(lab, host, address(lab, host)) for host in HOSTS))
        failures.append(failures_while(lab, restart))
    assert failures[-1] == [], failures
