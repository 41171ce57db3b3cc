"""Container images of real Traefik, nginx and Prometheus."""

import io
import json
import re
import subprocess
import tarfile
from pathlib import Path

import pytest

from tests.docs.machines import Machines
from tests.support import conda_forge, debian_root
from tests.support.download_cache import UnavailableError


def programs() -> Path:
    """Return the directory of both programs, or skip the test."""
    try:
        return conda_forge.programs("reverse-proxies", ("traefik=3", "prometheus=2"))
    except UnavailableError as error:
        pytest.skip(f"TRAEFIK AND PROMETHEUS ARE NOT TESTED: {error}")


def add_traefik(machines: Machines, host: str, directory: Path) -> None:
    machines.add_image(host, "traefik:v3", image_of(directory / "traefik"), 'ENTRYPOINT ["/program"]')


def add_nginx(machines: Machines, host: str, name: str) -> None:
    """Add an image with Debian's nginx, which reads `/nginx.conf`, or skip the test."""
    try:
        image = image_of(debian_root.applications() / "usr/sbin/nginx")
    except UnavailableError as error:
        pytest.skip(f"NGINX IS NOT TESTED: {error}")
    machines.add_image(host, name, image, 'CMD ["/program", "-c", "/nginx.conf", "-e", "stderr"]')


def add_prometheus(machines: Machines, host: str, directory: Path) -> None:
    command = ["/program", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/dev/shm"]
    image = image_of(directory / "prometheus")
    machines.add_image(host, "prom/prometheus", image, "USER 65534:65534", f"CMD {json.dumps(command)}")


def image_of(program: Path, *files: Path) -> bytes:
    """Return an image with a program, further files, and this machine's dynamic loader and C library."""
    linked = subprocess.run(("ldd", "/bin/sh", program), capture_output=True, text=True, check=False).stdout
    with io.BytesIO() as file:
        with tarfile.open(fileobj=file, mode="w", dereference=True) as tar:
            tar.add(program, "program")
            for path in (*sorted(set(re.findall(r"(/\S+) \(0x", linked))), *files):
                tar.add(path)
        return file.getvalue()
