"""Tests with real agents that a host which nobody has opened admits no stranger, and that private networks work."""

import json
import re
import shlex
import sys
from pathlib import Path

from tests.kernel.agents.internet import EVERYWHERE, LAN, NOBODY, PROVIDER, PROVIDER6, WORLD, WORLD6, Internet, internet
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
SERVER, SERVER6, FAR = f"{PROVIDER}1", f"{PROVIDER6}1", f"{WORLD}2"
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 1.5)"
SEND = "import socket, sys; socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', (sys.argv[1], int(sys.argv[2])))"


def alarms(world: Internet, host: str) -> str:
    return "\n".join(json.loads(world.run(host, "weave", "report"))["Weavenet"]["Alarms"])


def as_nobody(world: Internet, host: str, program: str, *args: str) -> bool:
    return world.try_to(host, *NOBODY, "/usr/bin/python3", "-c", program, *args).returncode == 0


def test_stranger_is_refused_in_both_families_and_the_printed_step_connects_it() -> None:
    with internet(S=f"{SERVER} {SERVER6}", F=f"{FAR} {WORLD6}2") as world:
        world.launch("S")
        world.launch("F", EVERYWHERE, SERVER, SERVER6)
        for address in (FAR, f"{WORLD6}2"):
            reason = f"a password is required, because {address} is a public address"
            eventually(lambda: all(reason in world.connections(host) for host in "SF"))  # noqa: B023
        (link_local,) = re.findall(r"fe80:[0-9a-f:]+", world.sh("S", "ip -6 address show dev to-R"))
        world.run("F", "weave", "connect", f"[{link_local}%to-R]:6783")
        eventually(lambda: "a password is required, because fe80:" in world.connections("S"))
        assert "weave launch --secure" in world.try_to("F", "weave", "doctor").stdout
        assert [host["NickName"] for host in json.loads(world.run("F", "weave", "ls", "--json"))] == ["F"]
        assert alarms(world, "S") == ""
        assert "a password is required" in world.refusal("F", "weave", "attach", world.lab.namespace("F", "c").path)

        world.run("F", "weave", "stop")
        assert f"connects only to private addresses, and not to {SERVER}" in world.launch("F", SERVER)
        for host in "SF":
            world.run(host, "weave", "stop")
        line = world.run(
            "S", "script", "-qec", shlex.join(("weave", "launch", *world.options("S"), "--secure")), "/dev/null"
        )
        (pasted,) = re.findall(r"echo \S*weave1-.*stdin", line)
        world.sh("F", f"{pasted} {shlex.join(world.options('F'))}")
        eventually(lambda: "established encrypted" in world.connections("F"))


def test_lan_with_global_ipv6_and_a_trusted_campus_need_no_password() -> None:
    with internet(A=f"{LAN}1 {PROVIDER6}1", B=f"{LAN}2 {PROVIDER6}2", C=f"{WORLD}3", D=f"{WORLD}4") as world:
        world.launch("A")
        assert "password" not in world.launch("B", f"{PROVIDER6}1")
        world.launch("C", f"--trusted-subnets={WORLD}0/24")
        assert "password" not in world.launch("D", f"--trusted-subnets={WORLD}0/24", f"{WORLD}3")
        eventually(lambda: all("established" in world.connections(host) for host in "BD"))
        assert f"cut off from C ({WORLD}3)" in world.refusal("D", "weave", "set", "--unset", "trusted-subnets")
        for host in "CD":
            world.run(host, "weave", "set-password", "--password=only-for-this-test", "--old-password=none")
        eventually(lambda: "established encrypted" in world.connections("D"))
        assert f"{WORLD}0/24 (encrypted: listed before the password)" in world.run("D", "weave", "status")

        # With a public IPv4 address, the link is a provider's segment.
        world.sh("A", f"ip address add {SERVER}/24 dev to-R")
        eventually(lambda: "members cannot connect without a password" in alarms(world, "A"))
        assert "established" not in world.connections("A")


def test_name_with_a_public_and_a_private_address_is_dialled_at_the_private_one(tmp_path: Path) -> None:
    (hosts := tmp_path / "hosts").write_text(f"{SERVER} host1\nfd00:48::1 host1\n")
    with internet(A=f"{SERVER} fd00:48::1", B=f"{FAR} fd00:48::2") as world:
        world.launch("A")
        launch = shlex.join(("weave", "launch", *world.options("B"), "host1"))
        world.run("B", "unshare", "--mount", "sh", "-ec", f"mount --bind {hosts} /etc/hosts; {launch}")
        eventually(lambda: "established" in world.connections("B"))


def test_local_account_neither_joins_nor_injects_but_uses_the_overlay() -> None:
    with internet(A=f"{LAN}1", B=f"{LAN}2 10.1.0.2") as world:
        world.launch("A")
        world.launch("B", f"{LAN}1")
        (container,) = world.attach("B")
        world.run("A", "weave", "expose")
        eventually(lambda: "fastdp" in world.connections("A") and world.pings("A", container))
        for address in ("127.0.0.1", "::1", f"{LAN}1", f"{LAN}2", "10.1.0.2"):
            assert not as_nobody(world, "A", CONNECT, address, "6783"), address
            world.run("A", sys.executable, "-c", CONNECT, address, "6783")
        assert not any(as_nobody(world, "A", SEND, f"{LAN}2", port) for port in ("6783", "6784"))
        assert as_nobody(world, "A", SEND, f"{LAN}2", "6785")
        with world.lab.start("B.c", sys.executable, "-m", "http.server", "6783") as server:
            try:
                eventually(lambda: as_nobody(world, "A", CONNECT, container, "6783"))
            finally:
                server.kill()

        world.run("A", "weave", "stop")
        with world.lab.start("A", *NOBODY, "/usr/bin/python3", "-m", "http.server", "-d/", "6783") as impostor:
            try:
                eventually(lambda: ":6783" in world.run("A", "ss", "-Hltn"))
                assert world.try_to("B", sys.executable, "-c", CONNECT, f"{LAN}1", "6783").returncode != 0
            finally:
                impostor.kill()


def test_relaunch_without_the_password_stays_encrypted() -> None:
    with internet(A=f"{LAN}1") as world:
        world.launch("A", "--password=only-for-this-test")
        world.run("A", "weave", "stop")
        world.launch("A")
        assert world.run("A", "weave", "report", "-f", "{{.Router.Encryption}}") == "true"


def connect_without_a_password(world: Internet) -> str:
    """Let S and F trust each other's public address, and return the address of the container on S."""
    world.launch("S", f"--trusted-subnets={FAR}/32")
    world.launch("F", f"--trusted-subnets={SERVER}/32", SERVER)
    (container,), _ = world.attach("S"), world.attach("F")
    eventually(lambda: world.pings("F.c", container))
    return container


def test_first_password_cuts_no_public_link_and_cannot_be_turned_off(tmp_path: Path) -> None:
    (password := tmp_path / "password").write_text("only-for-this-test\n")
    with internet(S=SERVER, F=FAR, X=f"{WORLD}9") as world:
        container = connect_without_a_password(world)
        text = world.refusal("S", "weave", "set", "--unset", "trusted-subnets")
        assert f"would be cut off from F ({FAR})" in text
        assert "--old-password none" in text

        world.run("S", "weave", "set-password", f"--password-file={password}", "--old-password=none")
        world.run("S", "weave", "set", "--unset", "trusted-subnets")
        eventually(lambda: "established" in world.connections("F"))
        world.launch("X", EVERYWHERE, SERVER)
        eventually(lambda: "a password is required" in world.connections("X"))
        world.run("F", "weave", "set-password", f"--password-file={password}", "--old-password=none")
        world.run("S", "weave", "set-password", f"--password-file={password}")
        world.run("F", "weave", "set-password", f"--password-file={password}")
        eventually(lambda: "established encrypted" in world.connections("F") and world.pings("F.c", container))

        for host in "SF":
            world.run(host, "weave", "set-password", "--password=none", f"--old-password-file={password}")
        assert "Keep the password" in world.refusal("S", "weave", "set-password", "--password=none")
        eventually(lambda: world.pings("F.c", container))


def test_host_that_nothing_could_refuse_fails_closed_and_its_step_works() -> None:
    with internet(S=SERVER, F=FAR) as world:
        container = connect_without_a_password(world)
        world.run("S", "weave", "stop")
        world.launch("S")
        eventually(lambda: "their addresses are public: F; to encrypt the network" in alarms(world, "S"))
        eventually(lambda: not world.pings("F.c", container))
        eventually(lambda: "weave set-password" in world.try_to("F", "weave", "doctor").stdout)

        for old in (("--old-password=none",), ()):
            for host in "SF":
                world.run(host, "weave", "set-password", "--password=only-for-this-test", *old)
        eventually(lambda: "established encrypted" in world.connections("F") and world.pings("F.c", container))
        assert alarms(world, "S") == ""
