"""Edits a Docker container's /etc/hosts, so that its hostname resolves to its weavenet address.

Docker keeps the file on the host, bind-mounts it into the container, and continues to update it for links, `--add-host`
and other networks. This module therefore adds a block of its own at the top, and removes only Docker's line for the
container's hostname. It edits the file on the host, so no helper container is needed.

Source: libnetwork/etchosts of moby.
"""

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
"""A size limit is needed, because the container can write the file too."""


class HostsError(Exception):
    """The file cannot be written; the message explains why."""


def hosts_text(
    hostname: str, domain: str, addresses: Sequence[str], extra: Sequence[str] = (), *, is_left_to_dns: bool = False
) -> str:
    """Return our block. `addresses` have no prefix length, and `extra` is `NAME:ADDRESS` as in `--add-host`.

    The block contains no tabs, because Docker recognises its own lines by a tab.

    `is_left_to_dns` comments out the container's own lines, so that a shared hostname resolves to all its containers.
    """
    full = f"{hostname}.{domain}" if domain else hostname
    names = " ".join(dict.fromkeys((full, hostname, full.partition(".")[0])))
    prefix = LEFT_TO_DNS if is_left_to_dns else ""
    lines = [BEGIN, f"{OWN_NAME}{full}", *(f"{prefix}{address:<15} {names}" for address in addresses)]
    if extra:
        lines.append("# static names added with --add-host")
        lines += [f"{item.partition(':')[2]:<15} {item.partition(':')[0]}" for item in extra]
    # A newline in a name must not inject a line.
    return "\n".join((*(line.replace("\n", " ") for line in lines), END, ""))


def without_dns(text: str) -> str:
    """Uncomment the container's own lines in a hosts file, for when our DNS server has stopped."""
    return text.replace(f"\n{LEFT_TO_DNS}", "\n")


def write_hosts(path: str, container: str, text: str) -> None:
    """Put our block into the file that a container has mounted. Raises: HostsError."""
    change_file(path, container, "hosts", lambda before: merged(before, text))


def change_file(path: str, container: str, name: str, change: Callable[[str], str]) -> None:
    """Change the text of a file that Docker keeps for a container and mounts into it.

    `path` is the host path that the daemon reports. It may not be visible here if the daemon has its own mount
    namespace. Writing through /proc/PID/root instead would be unsafe, because it would follow the container's symbolic
    links. The file is modified in place, because a bind mount does not follow a rename.

    Raises: HostsError, if the file cannot be changed.
    """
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
            # Write before truncating, because the container may be reading the file.
            os.pwrite(fd, after, 0)
            os.ftruncate(fd, len(after))
        finally:
            os.close(fd)
    except OSError as error:
        raise HostsError(f"{path}: {error.strerror}") from error


def merged(before: str, block: str) -> str:
    """Prepend our block to a hosts file, removing our previous block and Docker's lines for the same hostname."""
    rest = BLOCK.sub("", before)
    own = block.partition(OWN_NAME)[2].partition("\n")[0]
    kept = [line for line in rest.splitlines(keepends=True) if not own or _docker_line_name(line) != own]
    return block + "".join(kept)


def _docker_line_name(line: str) -> str:
    """Return the first name in a line that Docker wrote; empty for other lines."""
    return line.partition("\t")[2].strip("\n").partition(" ")[0]
