"""Tests that one `make` command does all the set-up on a minimal Debian 12, without Python and micromamba.

The system shares this machine's network and its settings for mirrors, because it downloads packages as a user's would.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import interpreter
import pytest

from tests.support import debian_root
from tests.support import download_cache as cache
from tests.support.machine import Machine
from tests.support.root_host import CHECKOUT

WHY_NOT = debian_root.why_none() or ("" if shutil.which("mmdebstrap") else "mmdebstrap is not installed")
pytestmark = [
    pytest.mark.skipif(bool(WHY_NOT), reason=f"THE SET-UP ON A FRESH SYSTEM IS NOT TESTED: {WHY_NOT}"),
    pytest.mark.nightly("installs a system; test_setup_script.py and test_interpreter.py guard its parts"),
]
CLONE = "/srv/weavenet"
USER = ("setpriv", "--reuid=1000", "--regid=1000", "--clear-groups", "env", "HOME=/tmp")
NETWORK_VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "PIP_INDEX_URL", "WEAVE_CONDA_CHANNEL")
SETUP = f"""
root=$1 checkout=$2 directory=$3
mount -t tmpfs none $directory
mkdir $directory/upper $directory/work $directory/root
r=$directory/root
mount -t overlay overlay -o lowerdir=$root,upperdir=$directory/upper,workdir=$directory/work $r
mkdir $r/old $r{CLONE}
git -C $checkout ls-files -z | tar -C $checkout --null --files-from=- -c | tar -x -C $r{CLONE}
for file in resolv.conf hosts pip.conf ssl/certs/ca-certificates.crt; do
    [ ! -e /etc/$file ] || cp --remove-destination /etc/$file $r/etc/$file
done
mount -t proc proc $r/proc
mount -t sysfs sysfs $r/sys
mount --rbind /dev $r/dev
cd $r
pivot_root . old
umount -l /old
"""


class FreshDebian(Machine):
    """A system like the container image debian:12, with `make` and a copy of the checkout."""

    namespaces = ("--mount", "--uts", "--ipc", "--pid")
    timeout_s = cache.DOWNLOAD_TIMEOUT_S

    def __init__(self, root: Path, directory: Path) -> None:
        network = (f"{name}={os.environ[name]}" for name in NETWORK_VARIABLES if name in os.environ)
        super().__init__("fresh", ("-i", f"--chdir={CLONE}", "HOME=/root", "PATH=/usr/sbin:/usr/bin", *network))
        self._power_on(SETUP, root, CHECKOUT, directory)


def bootstrap(directory: Path) -> None:
    options = ("--mode=root", "--variant=minbase", "--include=ca-certificates,make")
    command = ("unshare", "--mount", "mmdebstrap", *options, "bookworm", directory / "root", debian_root.mirror())
    subprocess.run(command, check=True)


@pytest.fixture
def system(tmp_path: Path) -> Iterator[FreshDebian]:
    with cache.locked("bookworm-minimal"):
        root = cache.newest("bookworm-minimal", (), bootstrap) / "root"
    machine = FreshDebian(root, tmp_path)
    try:
        assert not machine.succeeds("sh", "-c", "command -v python3 || command -v micromamba")
        yield machine
    finally:
        machine.power_off()


def test_root_runs_the_demo_without_any_python(system: FreshDebian) -> None:
    assert "fetching Python" in system("make", "demo")
    program = system("readlink", "-f", ".venv/bin/python")
    assert program == f"{CLONE}/.venv/interpreter/{interpreter.PROGRAM}"


def test_a_user_runs_the_simulation_without_pip_and_follows_the_lock(system: FreshDebian) -> None:
    system("sh", "-ec", "apt-get update; apt-get install --yes --no-install-recommends python3; chown -R 1000 .")
    assert not system.succeeds("python3", "-m", "ensurepip", "--version")
    assert "fetching Python" in system(*USER, "make", "demo-sim")
    assert "fetching Python" not in system(*USER, "./setup.sh", ".venv", "sim")
    system("sh", "-c", "echo '# An update.' >>packaging/interpreter.lock")
    assert "fetching Python" in system(*USER, "make", "demo-sim")
