"""Tests detecting a stopped, socket-activated Docker daemon by finding in /proc which processes hold its socket."""

from pathlib import Path

import pytest

from adapters.shared.docker.socket_activation import SocketHolders

SYSTEMD, DOCKERD = "/usr/lib/systemd/systemd", "/usr/bin/dockerd"


class Proc:
    """A /proc with a few processes."""

    def __init__(self, root: Path) -> None:
        self.root = root
        (root / "net").mkdir()
        self.listen()

    def listen(self, *sockets: tuple[str, int], flags: str = "00010000") -> None:
        lines = [f"0000000000000000: 00000002 00000000 {flags} 0001 01 {inode} {path}" for path, inode in sockets]
        text = "\n".join(("Num       RefCount Protocol Flags    Type St Inode Path", *lines, "short: 1 2 3"))
        (self.root / "net" / "unix").write_text(text)

    def run(self, pid: int, program: str, *sockets: int) -> None:
        self.end(pid)
        pid_dir = self.root / str(pid)
        (pid_dir / "fd").mkdir(parents=True)
        (pid_dir / "exe").symlink_to(program)
        for number, inode in enumerate((1, *sockets)):
            (pid_dir / "fd" / str(number)).symlink_to(f"socket:[{inode}]")

    def end(self, pid: int) -> None:
        root = self.root / str(pid)
        if root.exists():
            root.rename(self.root / f"ended-{pid}-{len(list(self.root.iterdir()))}")


@pytest.fixture
def proc(tmp_path: Path) -> Proc:
    fake_proc = Proc(tmp_path)
    fake_proc.run(2, "gone", 5)
    fake_proc.run(300, "/usr/bin/bash")
    return fake_proc


def test_socket_activated_daemon_is_stopped_until_dockerd_holds_the_socket(proc: Proc) -> None:
    holders = SocketHolders("/run/docker.sock", proc.root)
    proc.listen(("/run/dbus", 8), ("/run/docker.sock", 77))
    proc.run(1, SYSTEMD, 8, 77)
    for pid in (400, 401):
        assert holders.is_daemon_stopped()
        assert not holders.is_holder_unchanged()
        proc.run(pid, "/usr/lib/systemd/systemd-executor", 77)
        assert holders.is_daemon_stopped(), "it may be about to become another program"
        proc.run(pid, DOCKERD, 77)
        assert not holders.is_daemon_stopped()
        assert holders.is_holder_unchanged()
        (proc.root / str(pid) / "fd" / "1").unlink()
        assert not holders.is_holder_unchanged(), "it is shutting down"


def test_daemon_without_socket_activation_is_never_reported_as_stopped(proc: Proc) -> None:
    holders = SocketHolders("/run/docker.sock", proc.root)
    assert not holders.is_daemon_stopped(), "nothing listens, so nothing can be activated"
    proc.run(1, SYSTEMD, 8)
    proc.listen(("/run/docker.sock", 77))
    assert not holders.is_daemon_stopped(), "the socket's holder is not visible"
    proc.run(400, DOCKERD, 77)
    assert not holders.is_daemon_stopped()
    assert holders.is_holder_unchanged()


def test_daemon_that_rebinds_systemds_socket_path_is_detected_as_running(proc: Proc) -> None:
    proc.run(1, SYSTEMD, 77)
    proc.run(400, DOCKERD, 78)
    proc.listen(("/run/docker.sock", 77), ("/run/docker.sock", 78))
    assert not SocketHolders("/run/docker.sock", proc.root).is_daemon_stopped()


@pytest.mark.parametrize(
    ("bound", "path", "is_same"),
    [
        ("/run/docker.sock", "/host/run/docker.sock", True),
        ("/var/run/docker.sock", "/host/run/docker.sock", True),
        ("@/run/docker.sock", "/run/docker.sock", False),
        ("/run/docker.sock", "/run/user/1000/docker.sock", False),
    ],
)
def test_listening_socket_is_matched_by_path_including_host_mounts(
    proc: Proc, bound: str, path: str, is_same: bool
) -> None:
    proc.run(1, SYSTEMD, 77)
    proc.listen((bound, 77))
    assert SocketHolders(path, proc.root).is_daemon_stopped() == is_same
    proc.listen((bound, 77), flags="00000000")
    assert not SocketHolders(path, proc.root).is_daemon_stopped(), "a connected socket is not a listener"
