"""A stand-in for SSH between the hosts of a pair, whose root file system has none.

`tests/docs/test_compose_transfer.py` uses real SSH.
"""

from tests.docker.versions.docker_pair import ADDRESSES, Pair

SERVER = """
import contextlib, os, socket, subprocess, sys
listener = socket.create_server((sys.argv[1], 22))
if os.fork():
    sys.exit()
while True:
    with listener.accept()[0] as connection, connection.makefile("rb", buffering=0) as stream:
        user, group, command = stream.readline().decode().split(" ", 2)
        subprocess.run(command, shell=True, stdin=connection, stdout=connection, user=int(user), group=int(group))
        # Closing with unread input would reset the connection.
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_WR)
            stream.readall()
"""
CLIENT = """#!/usr/bin/python3
import os, socket, sys, threading
connection = socket.create_connection(("ADDRESS", 22))
connection.sendall(f"{os.getuid()} {os.getgid()} HOME=/tmp {sys.argv[-1]}\\n".encode())
def upload():
    while data := os.read(0, 65536):
        connection.sendall(data)
    connection.shutdown(socket.SHUT_WR)
threading.Thread(target=upload, daemon=True).start()
while data := connection.recv(65536):
    os.write(1, data)
"""
INSTALL = """[ ! -e /usr/local/bin/ssh ] || exit 0
printf %s "$1" >/usr/local/bin/ssh; chmod 755 /usr/local/bin/ssh
python3 -c "$2" "$3" </dev/null >/tmp/remote-shell.log 2>&1"""


def install_remote_shell(pair: Pair) -> None:
    """Make `ssh` on each host run its command on the other, as the same user."""
    for host, own, other in zip(pair, ADDRESSES, reversed(ADDRESSES), strict=True):
        host("sh", "-ec", INSTALL, "sh", CLIENT.replace("ADDRESS", other), SERVER, own)
