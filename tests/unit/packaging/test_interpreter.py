"""Tests the interpreter's download and its check for updates, with a channel of one small package in a directory."""

import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

import interpreter
import pytest
from interpreter_lock import SUBDIRS, Pin

ROOT = Path(__file__).parents[3]
FETCHING_PYTHON = shutil.which("/usr/bin/python3.11") or sys.executable
"""Debian 12's, as in `setup.sh`. It can load our copy of py-rattler, which uses the stable ABI."""
BUILD = f"h0_cp{interpreter.VERSION.replace('.', '')}"


class Checkout:
    """A copy of the scripts with a lock of its own, and the channel from which they download."""

    def __init__(self, directory: Path, url: str) -> None:
        self.directory, self._url = directory, url
        self.lock = directory / "packaging/interpreter.lock"
        self.target = directory / "python"
        shutil.copytree(ROOT / "packaging", directory / "packaging")
        shutil.copy(ROOT / ".python-version", directory)

    def publish(self, patch: int, program: str = "genuine") -> list[Pin]:
        """Make a release of Python the only one in the channel."""
        version = f"{interpreter.VERSION}.{patch}"
        index = {"name": "python", "version": version, "build": BUILD, "build_number": 0, "depends": []}
        pins = []
        for machine, subdir in SUBDIRS.items():
            data = conda_package(index | {"subdir": subdir}, {"bin/python": program, "ssl/openssl.cnf": ""})
            pins.append(pin := Pin(machine, "python", version, BUILD, hashlib.sha256(data).hexdigest()))
            file = self.directory / "channel" / pin.path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(data)
            records = {file.name: index | {"sha256": pin.sha256}}
            file.with_name("repodata.json").write_text(json.dumps({"packages.conda": records}))
        (self.directory / "channel/noarch").mkdir(exist_ok=True)
        (self.directory / "channel/noarch/repodata.json").write_text("{}")
        return pins

    def fetch(self) -> subprocess.CompletedProcess[str]:
        shutil.rmtree(self.target, ignore_errors=True)
        return self.run(FETCHING_PYTHON, "-B", "packaging/fetch_interpreter.py", "--machine=x86_64", self.target)

    def run(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"WEAVE_CONDA_CHANNEL": self._url, "PYTHONPATH": sysconfig.get_path("platlib")}
        return subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True)


def conda_package(index: dict[str, object], files: dict[str, str]) -> bytes:
    paths = {"paths_version": 1, "paths": [{"_path": name, "path_type": "hardlink"} for name in files]}
    info = {"info/index.json": json.dumps(index), "info/paths.json": json.dumps(paths), "info/licenses/LICENSE": ""}
    with zipfile.ZipFile(package := io.BytesIO(), "w") as archive:
        archive.writestr("metadata.json", '{"conda_pkg_format_version": 2}')
        archive.writestr("pkg-python.tar.zst", compressed_tar(files))
        archive.writestr("info-python.tar.zst", compressed_tar(info))
    return package.getvalue()


def compressed_tar(files: dict[str, str]) -> bytes:
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w:zst") as tar:
        for name, text in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
    return data.getvalue()


@pytest.fixture
def checkout(tmp_path: Path) -> Iterator[Checkout]:
    """A checkout whose lock pins what the channel has."""
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        checkout = Checkout(tmp_path, f"http://127.0.0.1:{server.server_port}/channel")
        checkout.lock.write_text("".join(" ".join(pin) + "\n" for pin in checkout.publish(1)))
        yield checkout
        server.shutdown()


def test_the_pinned_package_is_installed_with_its_licence_and_the_hosts_authorities(checkout: Checkout) -> None:
    result = checkout.fetch()
    assert result.returncode == 0, result.stderr
    assert (checkout.target / "bin/python").read_text() == "genuine"
    assert len(list(checkout.target.glob("share/licenses/python-*/LICENSE"))) == 1
    assert sorted(str(link.readlink()) for link in (checkout.target / "ssl").iterdir()) == [
        "/etc/ssl/cert.pem",
        "/etc/ssl/certs",
    ]


def test_a_download_with_another_checksum_is_refused_and_not_kept(checkout: Checkout) -> None:
    forged, _ = checkout.publish(1, "forged")
    result = checkout.fetch()
    assert result.returncode == 1
    assert f"has the SHA-256 {forged.sha256}, but interpreter.lock requires" in result.stderr
    assert not checkout.target.exists()
    assert list((checkout.directory / "build").rglob("*.conda")) == []


def test_a_cached_archive_with_another_checksum_is_replaced(checkout: Checkout) -> None:
    channel, cache = checkout.directory / "channel", checkout.directory / "build/conda"
    genuine = channel.rename(checkout.directory / "genuine")
    checkout.publish(1, "forged")
    shutil.move(channel, cache)
    genuine.rename(channel)
    assert checkout.fetch().returncode == 0
    assert (checkout.target / "bin/python").read_text() == "genuine"


def test_the_channel_is_needed_only_for_what_is_not_cached(checkout: Checkout) -> None:
    checkout.fetch()
    shutil.rmtree(checkout.directory / "channel")
    assert checkout.fetch().returncode == 0
    shutil.rmtree(checkout.directory / "build")
    result = checkout.fetch()
    assert (result.returncode, result.stderr[:37]) == (1, "interpreter: cannot download linux-64"), result.stderr


def test_the_check_fails_from_an_update_until_it_is_pinned(checkout: Checkout) -> None:
    update = (sys.executable, "packaging/update_interpreter.py")
    checkout.publish(2)
    result = checkout.run(*update, "--check")
    assert result.returncode == 1
    assert f"python for aarch64: {interpreter.VERSION}.1 (" in result.stdout, result.stderr
    assert f"-> {interpreter.VERSION}.2 (" in result.stdout
    assert checkout.run(*update).stdout.count("->") == len(SUBDIRS), "the check has changed nothing"
    assert checkout.run(*update, "--check").returncode == 0
