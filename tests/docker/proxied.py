"""Runs a real Docker daemon behind weavenet's Docker API proxy on a test host. `conftest.py` shares one instance.

The daemon listens on its Unix socket and on TCP with TLS, which is set in its configuration file. The proxy listens on
a Unix socket and on plain TCP.
"""

import io
import json
import os
import signal
import socket
import subprocess
import tarfile
from http.client import HTTPResponse
from pathlib import Path

from adapters.tools.lab.hosts import Lab
from tests.support.docker_daemon import NAME, Docker
from tests.support.labs import consensus, lab_file
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

ADDRESS = r"10\.\d+\.\d+\.\d+"
BARE = "weavenet-test/bare:1"
TLS_ADDRESS = "tcp://127.0.0.1:2376"
"""The daemon's TLS listen address."""


class Proxied(Docker):
    """A daemon with a proxy in front of it."""

    def __init__(self, lab: Lab, host: str, directory: Path) -> None:
        self.tls_options = certificates(directory)
        tls_files = dict(option.removeprefix("--").split("=", 1) for option in self.tls_options)
        (directory / "daemon.json").write_text(json.dumps({"tlsverify": True, **tls_files}))
        tls_listener = ("-H", TLS_ADDRESS, f"--config-file={directory}/daemon.json")
        super().__init__(lab, host, directory, "--bridge=none", "--iptables=false", *tls_listener)
        self.directory = directory
        self.proxy = f"unix://{directory}/proxy.sock"
        self._import_bare()
        self.socket = self.proxy

    def run_direct(self, *args: str) -> str:
        """Run a Docker command against the daemon, bypassing the proxy, and return its output."""
        result = subprocess.run(("docker", "-H", self.direct, *args), capture_output=True, text=True, check=True)
        return result.stdout.strip()

    def run_with_stdin(self, *args: str, data: bytes) -> bytes:
        """Run a Docker command with `data` on stdin, and return its output."""
        command = ("docker", "-H", self.socket, *args)
        return subprocess.run(command, input=data, capture_output=True, check=True, timeout=TIMEOUT_S).stdout

    def run_in_netns(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run the Docker CLI in the host's network namespace, where the TCP listeners are reachable."""
        return self.lab.run(self.host, "docker", *args, timeout_s=TIMEOUT_S)

    def ps(self) -> str:
        """Return the output of `weave ps`."""
        return self.weave("ps").stdout

    def open_connection(self) -> socket.socket:
        """Return a connection to the proxy."""
        client = socket.socket(socket.AF_UNIX)
        client.settimeout(TIMEOUT_S)
        client.connect(self.proxy.removeprefix("unix://"))
        return client

    def end(self) -> None:
        """Stop the daemon."""
        self.socket = self.direct
        super().end()

    def stop_daemon(self) -> None:
        """Stop the daemon, which also stops its containers."""
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)

    def kill_daemon(self) -> None:
        """Kill the daemon with SIGKILL; its containers keep running."""
        containerd = (self.directory / "exec" / "containerd" / "containerd.pid").read_text()
        os.kill(int((self.directory / "pid").read_text()), signal.SIGKILL)
        self._daemon.wait(TIMEOUT_S)
        # containerd exits with its parent. Until it has been reaped, the next daemon would hang waiting for it.
        eventually(lambda: not Path(f"/proc/{containerd}").exists())

    def start_daemon(self) -> None:
        """Start the daemon again, and wait until it responds through the proxy."""
        self._daemon = subprocess.Popen(self._daemon.args, stdout=self._log, stderr=self._log)
        eventually(lambda: self.try_to("version").returncode == 0)

    def _import_bare(self) -> None:
        with io.BytesIO() as file:
            with tarfile.open(fileobj=file, mode="w") as tar:
                tar.add("/bin/busybox", "busybox")
            data = file.getvalue()
        self.run_with_stdin("import", "-c", 'ENTRYPOINT ["/busybox"]', "-c", 'CMD ["ip", "addr"]', "-", BARE, data=data)


def run(docker: Docker, *args: str) -> str:
    """Run a new container and return its output."""
    return docker("run", "--net=none", *args)


def certificates(directory: Path) -> list[str]:
    """Create a self-signed certificate that serves as CA, client and server certificate; return the TLS options."""
    ca, key, cert = (str(directory / name) for name in ("ca.pem", "key.pem", "cert.pem"))
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost"
    names = ("-addext", "subjectAltName=IP:127.0.0.1")
    subprocess.run((*command.split(), *names, "-keyout", key, "-out", cert), check=True, capture_output=True)
    Path(ca).write_bytes(Path(cert).read_bytes())
    return [f"--tlscacert={ca}", f"--tlscert={cert}", f"--tlskey={key}"]


def proxy_lab_file(directory: Path) -> str:
    """Return the lab's file."""
    launch = ("--name", "7e:00:00:00:0d:01", *consensus(1), "--dns-listen-address", "127.0.0.1", "--proxy")
    launch += ("--plugin=false", "--docker-api", f"unix://{directory}/docker.sock", "--docker-bridge", "lo")
    launch += ("--no-detect-tls", "-H", f"unix://{directory}/proxy.sock", "-H", "tcp://127.0.0.1:12375")
    return lab_file(f"{NAME}p", "A", launch=launch)


def request(docker: Proxied, method: str, target: str, body: bytes = b"") -> tuple[int, bytes]:
    """Send a request to the proxy, and return the status and body of the response."""
    head = f"{method} {target} HTTP/1.1\r\nHost: d\r\nContent-Type: application/json\r\nConnection: close\r\n"
    with docker.open_connection() as client:
        client.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        response = HTTPResponse(client)
        response.begin()
        return response.status, response.read()


def proxies(docker: Proxied) -> list[str]:
    """Return the process ids of this host's proxies."""
    netns = docker.lab.run("A", "readlink", "/proc/self/ns/net").stdout.strip()
    output = subprocess.run(
        ("pgrep", "-f", "adapters.docker_proxy( |$)"), capture_output=True, text=True, check=False
    ).stdout
    return [pid for pid in output.split() if _namespace(pid) == netns]


def _namespace(pid: str) -> str:
    try:
        return str(Path(f"/proc/{pid}/ns/net").readlink())
    except OSError:
        return ""
