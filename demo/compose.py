"""`make demo-compose`: runs two Compose projects on three lab hosts, through a partition and a power cut.

It shows each `weave lab` command that a user would type, and checks each result. The only image is made of this
machine's busybox, so no registry is needed.
"""

import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from adapters.shared.command_line import Failure
from adapters.tools.compose.engine import Compose
from adapters.tools.lab import kernel as lab_kernel
from demo.checks import title
from tests.support import debian_root
from tests.support.busybox import IMAGE, busybox_image
from tests.support.download_cache import UnavailableError

LAB = "demo-compose"
HOSTS = ("vps", "home1", "home2")
DATABASE_HOSTS = {"shop": "home1", "blog": "home2"}
PORTS = {"shop": 8080, "blog": 8081}
COMPOSE_FILE = """\
services:
  web:
    image: {image}
    command: nc -ll -p 80 -e nc db 80
    ports: ["{port}:80"]
    restart: always
  db:
    image: {image}
    command: sh -c 'echo {project} >>/data/index.html; exec httpd -f -h /data'
    volumes: [data:/data]
    restart: always
volumes:
  data:
"""
"""`web` relays requests to `db`, whose page gains the project's name at each start."""
EXPORTED_PORT = 9000
TIMEOUT_S = 300.0
POLL_S = 0.5


def main() -> int:
    """Run the demo; return the exit status."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory() as directory:
            provide_compose(Path(directory, "docker"))
            begin = time.monotonic()
            run(Path(directory, "projects"))
    except (Failure, UnavailableError, OSError, subprocess.TimeoutExpired) as error:
        print(f"  ✗ {error}".replace("'weave ", "'.venv/bin/weave "), file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("demo: interrupted", file=sys.stderr)
        return 130
    print(f"\nAll checks passed in {time.monotonic() - begin:.0f} s. For your own project: docs/tutorial/partition.md")
    return 0


def provide_compose(config: Path) -> None:
    """Make `docker compose` run Debian 13's Compose if this machine's is too old. Raises: UnavailableError."""
    try:
        Compose()
    except Failure:
        print("setup: this machine has no current Compose; unpacking Debian 13's into the download cache", flush=True)
        config.mkdir()
        (config / "cli-plugins").symlink_to(debian_root.compose().parent)
        os.environ["DOCKER_CONFIG"] = str(config)


def run(directory: Path) -> None:
    """Run all steps, and remove the lab. Raises: Failure."""
    if LAB in lab_kernel.labs_with_files():
        raise Failure(f"lab {LAB} exists already; run 'weave lab down {LAB}' first")
    for project, port in PORTS.items():
        (directory / project).mkdir(parents=True)
        (directory / project / "compose.yaml").write_text(COMPOSE_FILE.format(image=IMAGE, port=port, project=project))
    try:
        title("Three hosts, each with its own Docker daemon")
        shown(f"up --docker --project {shlex.quote(str(directory))} {' '.join(HOSTS)}")
        for host in HOSTS:
            lab(f"exec {host} -- docker import - {IMAGE}", data=busybox_image())
        deploy()
        export()
        partition()
        power_cut()
    finally:
        title("Clean up")
        shown(f"down {LAB}")
    check("the hosts and their data are removed", LAB not in lab_kernel.labs_with_files())


def deploy() -> None:
    """Start both projects, and check their isolation."""
    title("Two projects, each with 'web' on the server and its own 'db' at home")
    for project, home in DATABASE_HOSTS.items():
        shown(*(f"exec {host} -- env -C {project} weave compose-up {home}=db vps" for host in (home, "vps")))
    for project, home in DATABASE_HOSTS.items():
        wait_for_page(f"in {project}, 'db' is its own database on {home}", f"vps.{project}-web-1", "db", project)
    address = lab("exec vps -- weave dns-lookup --project blog db")
    pages = [page(f"vps.{project}-web-1", address) for project in ("blog", "shop")]
    check(f"blog reaches its database at {address}, and shop cannot", pages == ["blog", ""])
    url = shown(f"forward vps {PORTS['shop']}")
    check(f"this machine reaches shop at {url}", fetch(url) == "shop")
    print(shown("exec vps -- weave ls --projects"))


def export() -> None:
    """Forward a port of the server to a container at home."""
    title("A port of the server is forwarded to blog's database at home")
    shown(f"exec vps -- weave service export blog-db {EXPORTED_PORT} --network blog_default --to db:80")
    url, deadline = shown(f"forward vps {EXPORTED_PORT}"), time.monotonic() + TIMEOUT_S
    while (received := fetch(url)) != "blog" and time.monotonic() < deadline:
        time.sleep(POLL_S)
    check(f"this machine reaches it at {url}", received == "blog")
    print(shown("exec vps -- weave service ls"))


def partition() -> None:
    """Start a container on each side of a partition, and heal it."""
    title("The server is cut off, and both sides start a container")
    shown("cut vps")
    check("shop's web has lost its database", not page("vps.shop-web-1", "db"))
    start = f"docker run -d --net shop_default --name {{}} {IMAGE} httpd -f -h /www"
    shown(f"exec vps -- {start.format('cache')}", f"exec home1 -- {start.format('worker')}")
    wait_for_page("on the server, web reaches the new cache", "vps.shop-web-1", "cache", "hello")
    wait_for_page("at home, the new worker reaches db", "home1.worker", "db", "shop")
    title("The partition heals")
    shown("heal vps")
    wait_for_page("web reaches db again", "vps.shop-web-1", "db", "shop")
    wait_for_page("the two new containers find each other by name", "home1.worker", "cache", "hello")


def power_cut() -> None:
    """Restart the host of a database."""
    title("The host of shop's database loses power")
    shown("power-off home1")
    check("shop's web has lost its database", not page("vps.shop-web-1", "db"))
    wait_for_page("blog keeps working", "vps.blog-web-1", "db", "blog")
    shown("boot home1")
    wait_for_page("the database has restarted with its data, and web reaches it", "vps.shop-web-1", "db", "shop\nshop")


def lab(line: str, *, data: bytes = b"") -> str:
    """Run `weave lab` with these arguments, and return its output. Raises: Failure."""
    args = (Path(sys.executable).with_name("weave"), "lab", "--lab", LAB, *shlex.split(line))
    result = subprocess.run(args, input=data, capture_output=True, timeout=TIMEOUT_S, check=False)
    if result.returncode:
        raise Failure(f"weave lab {line} failed:\n{result.stderr.decode(errors='replace')}")
    return result.stdout.decode().strip()


def shown(*lines: str) -> str:
    """Print commands, run them in parallel, and return their output. Raises: Failure."""
    print("\n".join(f"  $ weave lab {line}" for line in lines), flush=True)
    with ThreadPoolExecutor() as pool:
        return "\n".join(pool.map(lab, lines))


def page(client: str, server: str) -> str:
    """Return the page that `HOST.CONTAINER` gets from a server; empty if there is no response."""
    host, container = client.split(".")
    return lab(f"exec {host} -- docker exec {container} sh -c 'busybox timeout 3 wget -qO- {server} || true'")


def fetch(url: str) -> str:
    """Return the page that this machine gets from a URL; empty if there is no response."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=TIMEOUT_S) as response:
            return str(response.read().decode().strip())
    except OSError:
        return ""


def wait_for_page(text: str, client: str, server: str, expected: str) -> None:
    """Check that a client eventually gets a page. Raises: Failure."""
    deadline = time.monotonic() + TIMEOUT_S
    while (received := page(client, server)) != expected and time.monotonic() < deadline:
        time.sleep(POLL_S)
    check(text, received == expected)


def check(text: str, is_so: bool) -> None:
    """Print a passed check. Raises: Failure, because later steps depend on it."""
    if not is_so:
        raise Failure(text)
    print(f"  ✓ {text}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
