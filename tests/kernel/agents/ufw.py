"""Runs Debian's ufw on a test host, without installing it."""

import subprocess
import sys
from pathlib import Path

from tests.support import debian_root


def ufw_command(directory: Path) -> tuple[str, ...]:
    """Return the command `ufw`. Its files exist only in its own mount namespace. Raises: UnavailableError."""
    root = debian_root.ufw()
    setup = f"""
        mkdir work usr; cp -a {root}/etc .; cp -a {root}/lib usr/
        cp -L {root}/usr/share/ufw/iptables/*.rules {root}/usr/share/ufw/ufw.conf etc/ufw/
        sed -i '/^IPT_SYSCTL=/d; s/^IPT_MODULES=.*/IPT_MODULES=""/' etc/default/ufw"""
    subprocess.run(("sh", "-ec", setup), cwd=directory, check=True)
    script = f"""
        mount -t overlay none -o lowerdir=/etc,upperdir={directory}/etc,workdir={directory}/work /etc
        mount -t overlay none -o lowerdir={directory}/usr:{root}/usr:/usr /usr; mount -t tmpfs none /run
        PYTHONPATH={root}/usr/lib/python3/dist-packages exec {sys.executable} -B /usr/sbin/ufw "$@" """
    return ("unshare", "--mount", "sh", "-ec", script, "ufw")
