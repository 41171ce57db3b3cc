"""Installing and purging the Debian package leaves Weave Net's script, unit and settings alone."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.docker.systemd_agent import host as host
from tests.docker.systemd_host import NEEDS, ROOT, SystemdHost

pytestmark = [pytest.mark.nightly("a whole migration from Weave Net"), *NEEDS]
CONTROL = "Package: weavenet\nVersion: 1\nArchitecture: all\nMaintainer: tests <root@localhost>\nDescription: scripts\n"
OVERLAYS = """
mount -t tmpfs tmpfs /run; mkdir /run/layers
for path in /usr /etc /var; do
    mkdir /run/layers$path /run/layers$path.work
    mount -t overlay -o lowerdir=$path,upperdir=/run/layers$path,workdir=/run/layers$path.work overlay $path || exit 77
done
"""


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A package with the real maintainer scripts, and a command that only prints its name."""
    tree = tmp_path_factory.mktemp("tree")
    home = tree / "usr/lib/weavenet"
    shutil.copytree(ROOT / "packaging/debian", tree / "DEBIAN")
    for directory in (home / "bin", tree / "usr/bin"):
        directory.mkdir(parents=True)
    (tree / "DEBIAN/weave.default").rename(home / "weave.default")
    (home / "bin/weave").write_text('#!/bin/sh\n[ "$1" != status ] && echo weavenet\n')
    (home / "bin/python3").symlink_to("/bin/true")
    (tree / "usr/bin/weave").symlink_to("/usr/lib/weavenet/bin/weave")
    for path in (tree, home / "bin/weave", tree / "DEBIAN", *(tree / "DEBIAN").iterdir()):
        path.chmod(0o755)
    (tree / "DEBIAN/control").write_text(CONTROL)
    subprocess.run(("dpkg-deb", "--build", tree, tree.with_suffix(".deb")), check=True)
    return tree.with_suffix(".deb")


def on_scratch_system(script: str) -> list[str]:
    """Run commands on a copy of this system that is discarded; return the words of their output."""
    result = subprocess.run(("unshare", "--mount", "sh", "-ec", OVERLAYS + script), capture_output=True, text=True)
    if result.returncode == 77:
        pytest.skip(f"this kernel cannot mount an overlay: {result.stderr}")
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.split()


def test_script_and_defaults_of_weave_net_outlive_the_package(package: Path) -> None:
    script = f"""
    printf '#!/bin/sh\\nSCRIPT_VERSION=2.8.1\\necho weave-net\\n' >/usr/bin/weave; chmod +x /usr/bin/weave
    echo PEERS=host2 >/etc/default/weave
    dpkg --install {package} >&2; /usr/bin/weave; /usr/bin/weavenet
    dpkg --purge weavenet >&2; /usr/bin/weave; cat /etc/default/weave; dpkg-divert --list /usr/bin/weave
    """
    assert on_scratch_system(script) == ["weave-net", "weavenet", "weave-net", "PEERS=host2"]


def test_purge_removes_the_defaults_file_and_the_link_that_are_ours(package: Path) -> None:
    script = f"""
    dpkg --install {package} >&2; /usr/bin/weave; stat -c %a /etc/default/weave
    ln -s /usr/lib/weavenet/bin/weave /usr/local/sbin/weave
    dpkg --purge weavenet >&2; ls -d /etc/default/weave /usr/local/sbin/weave /etc/weave 2>/dev/null || true
    """
    assert on_scratch_system(script) == ["weavenet", "600"]


def test_maintainer_scripts_ignore_the_unit_of_weave_net(host: SystemdHost) -> None:
    unit = "[Service]\nExecStart=/bin/sleep 999\n[Install]\nWantedBy=multi-user.target\n"
    (host.disk / "etc/systemd/system/weave.service").write_text(unit)
    host.run("sh", "-c", "systemctl daemon-reload; systemctl enable --now weave")
    pid = host.agent()
    assert "restarting" not in host.run_package_script("postinst", "configure", "").stdout
    assert host.run_package_script("prerm", "remove").returncode == 0
    assert (host.agent(), host.run("systemctl", "is-enabled", "weave")) == (pid, "enabled")
    assert pid != "0"
