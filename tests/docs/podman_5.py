"""Sets up Podman 5, with the images that the documentation's examples use, on the test hosts of `machines.py`.

The test machine may have another version of Podman installed, so each shell is pointed at this one.
"""

import shlex
import subprocess

from tests.docs.machines import IMAGES, Machines
from tests.runtimes.podman_world import CONTAINERS, programs
from tests.support.busybox import busybox_image
from tests.support.download_cache import UnavailableError as UnavailableError

STORAGE = """
[storage]
driver = "vfs"
graphroot = "/srv/images"
runroot = "/srv/podman"
"""


def prepare(machines: Machines, host: str) -> str:
    """Import the images on a host; return the setup commands for a shell there. Raises: UnavailableError."""
    directory = programs()
    settings = {"containers.conf": CONTAINERS.format(programs=directory), "storage.conf": STORAGE}
    files = "".join(f"printf %s {shlex.quote(text)} >/srv/{name}\n" for name, text in settings.items())
    variables = (
        f"CONTAINERS_CONF=/srv/containers.conf CONTAINERS_STORAGE_CONF=/srv/storage.conf PATH={directory}/bin:$PATH"
    )
    setup = f"{files}export PODMAN_IGNORE_CGROUPSV1_WARNING=1 {variables}\n"
    for name, program in IMAGES.items():
        script = f"{setup}podman import --quiet --change 'CMD {program}' - docker.io/library/{name}"
        subprocess.run((*machines.command(host), "-c", script), input=busybox_image(), capture_output=True, check=True)
    return setup


def end(machines: Machines, host: str, setup: str) -> None:
    """Remove the containers."""
    machines.run(host, f"{setup}podman rm --all --force --time 0")
