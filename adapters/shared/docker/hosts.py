"""Writes a container's /etc/hosts, so that its own name resolves to its address on the network.

Docker keeps the file on the host and mounts it into the container. It goes on changing it, when links, `--add-host`
names and names of other networks come and go. So we put a block of our own in front and keep Docker's lines, except for
the line with the container's own name, which has its address on Docker's network. We write into the same file; with a
new one the container would not see Docker's later changes. Docker recognises its lines by the tab in them, and ours
have none. Source: libnetwork/etchosts of moby.

The file is written on the host, at the path that the daemon gives. Weave Net started another container for that, which
is slow and needs an image. If the daemon runs in a mount namespace of its own and its files cannot be seen, they are
not rewritten, and a warning says so: a path through /proc/PID/root would follow the container's symbolic links.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Sequence
from pathlib import Path

BEGIN = "# created by Weave - BEGIN"
END = "# created by Weave - END"
OWN_NAME = "# container hostname "
LEFT_TO_DNS = "# resolved through DNS: "
BLOCK = re.compile(f"^{BEGIN}\n(?:(?!{BEGIN}).*\n)*?{END}\n", re.MULTILINE)
SIZE_MAX = 1024 * 1024
"""Bytes; the container may write the file, too."""


class HostsError(Exception):
    """The file cannot be written; the text says which and why."""


def hosts_text(
    hostname: str, domain: str, addresses: Sequence[str], extra: Sequence[str] = (), *, is_left_to_dns: bool = False
) -> str:
    """Return our block: `addresses` are bare, `extra` is `NAME:ADDRESS` as in `--add-host`.

    `is_left_to_dns` comments out the container's own lines, so that its hostname resolves to all who share it.
    """
    full = f"{hostname}.{domain}" if domain else hostname
    names = " ".join(dict.fromkeys((full, hostname, full.partition(".")[0])))
    prefix = LEFT_TO_DNS if is_left_to_dns else ""
    lines = [BEGIN, f"{OWN_NAME}{full}", *(f"{prefix}{address:<15} {names}" for address in addresses)]
    if extra:
        lines.append("# static names added with --add-host")
        lines += [f"{item.partition(':')[2]:<15} {item.partition(':')[0]}" for item in extra]
    # Nothing that Docker lets into a name can begin a line of its own.
    return "\n".join((*(line.replace("\n", " ") for line in lines), END, ""))


def without_dns(text: str) -> str:
    """Return a hosts file in which the container's own lines are in force, for when our DNS server is gone."""
    return text.replace(f"\n{LEFT_TO_DNS}", "\n")


def write_hosts(path: str, container: str, text: str) -> None:
    """Put our block into the file that a container has mounted. Raises: HostsError."""
    change_file(path, container, "hosts", lambda before: merged(before, text))


def change_file(path: str, container: str, name: str, change: Callable[[str], str]) -> None:
    """Change the text of a file that Docker keeps for a container and mounts into it. Raises: HostsError."""
    file = Path(path)
    if file.name != name or file.parent.name != container:
        raise HostsError(f"{path} is not where Docker keeps the file of container {container}")
    try:
        fd = os.open(file, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            if not stat.S_ISREG(os.fstat(fd).st_mode):
                raise OSError(0, "not a regular file")
            before = os.read(fd, SIZE_MAX + 1)
            if len(before) > SIZE_MAX:
                raise OSError(0, f"it has more than {SIZE_MAX} bytes")
            after = change(before.decode("utf-8", "surrogateescape")).encode("utf-8", "surrogateescape")
            if after == before:
                return
            # Not emptied first: the container may be reading it.
            os.pwrite(fd, after, 0)
            os.ftruncate(fd, len(after))
        finally:
            os.close(fd)
    except OSError as error:
        raise HostsError(f"{path}: {error.strerror}") from error


def merged(before: str, block: str) -> str:
    """Return a hosts file with our block in front, without an earlier one and Docker's lines for that name."""
    rest = BLOCK.sub("", before)
    own = block.partition(OWN_NAME)[2].partition("\n")[0]
    kept = [line for line in rest.splitlines(keepends=True) if not own or _name_of_docker_s(line) != own]
    return block + "".join(kept)


def _name_of_docker_s(line: str) -> str:
    """Return the first name in a line of Docker's; empty for other lines."""
    return line.partition("\t")[2].strip("\n").partition(" ")[0]
