"""A real apt accepts the repository of `make release`, follows it to the next release, and detects tampering."""

import os
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

import apt_repository
import pytest

pytestmark = pytest.mark.skipif(shutil.which("apt-get") is None, reason="apt is not installed")
CONTROL = "Package: weavenet\nVersion: {}\nArchitecture: all\nMaintainer: a <a@example.org>\nDescription: one\n two\n"
INSTALL_PAGE = Path(__file__).parents[2] / "docs/how-to/install.md"
NEWEST = "weavenet_1.10_all.deb"


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository with two versions of a small package."""
    return write_repository(tmp_path / "repository", "1.9", "1.10")


def write_repository(directory: Path, *versions: str) -> Path:
    control = directory.with_name(f"{directory.name}-tree") / "DEBIAN/control"
    directory.mkdir()
    control.parent.mkdir(parents=True)
    control.parent.chmod(0o755)
    for version in versions:
        control.write_text(CONTROL.format(version))
        subprocess.run(("dpkg-deb", "--build", control.parents[1], directory), check=True, capture_output=True)
    apt_repository.write_index(directory)
    return directory


@pytest.fixture
def keyring(repository: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The public key with which the repository has been signed as `make release` advises."""
    if shutil.which("gpg") is None:
        pytest.skip("gpg is not installed")
    home = tmp_path_factory.mktemp("gpg")
    try:
        for args in (
            ("--passphrase=", "--quick-generate-key", "test@example.org", "ed25519"),
            ("--clearsign", "--output", repository / "InRelease", repository / "Release"),
            ("--export", "--output", home / "key.gpg"),
        ):
            subprocess.run(("gpg", f"--homedir={home}", "--batch", *args), check=True)
        yield home / "key.gpg"
    finally:
        subprocess.run(("gpgconf", f"--homedir={home}", "--kill", "gpg-agent"), check=True)


def download(repository: Path, option: str) -> subprocess.CompletedProcess[str]:
    return download_from(f"deb [{option}] copy:{repository} ./", repository.with_name("apt"))


def download_from(source: str, root: Path) -> subprocess.CompletedProcess[str]:
    """Download the package with an apt that has its own configuration and state in `root`, and no other source."""
    for directory in ("etc/apt/apt.conf.d", "etc/apt/preferences.d", "var/lib/apt/lists", "var/cache/apt/archives"):
        (root / directory).mkdir(parents=True, exist_ok=True)
    (root / "etc/apt/sources.list").write_text(f"{source}\n")
    (root / "apt.conf").write_text(f'Dir "{root}"; Dir::State::status "/dev/null"; APT::Sandbox::User "root";')
    script = "APT_CONFIG=$PWD/apt.conf; export APT_CONFIG; apt-get --error-on=any update && apt-get download weavenet"
    return subprocess.run(("sh", "-c", script), cwd=root, capture_output=True, text=True, check=False)


def test_apt_finds_the_newest_version_without_warnings(repository: Path) -> None:
    result = download(repository, "trusted=yes")
    assert (result.returncode, result.stderr) == (0, "")
    assert (repository.with_name("apt") / NEWEST).read_bytes() == (repository / NEWEST).read_bytes()


class Releases(SimpleHTTPRequestHandler):
    """Serves each release at its own address, and redirects from `latest` to the newest, as GitHub does."""

    def do_GET(self) -> None:
        if not self.path.startswith("/releases/latest/download/"):
            return super().do_GET()
        newest = max(Path(self.directory).glob("releases/download/v?")).name
        self.send_response(302)
        self.send_header("Location", f"/releases/download/{newest}/{self.path.rpartition('/')[2]}")
        self.send_header("Content-Length", "0")
        return self.end_headers()


def test_the_manuals_source_line_finds_the_next_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (location,) = re.findall(r"'deb \[signed-by=\S+\] (URL.*?)'", INSTALL_PAGE.read_text("utf-8"))
    (releases := tmp_path / "releases/download").mkdir(parents=True)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with HTTPServer(("127.0.0.1", 0), partial(Releases, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever).start()
        source = f"deb [trusted=yes] {location.replace('URL', f'http://127.0.0.1:{server.server_port}')}"
        try:
            for version in (1, 2):
                published = 1_700_000_000 + version
                monkeypatch.setenv("SOURCE_DATE_EPOCH", str(published))
                for file in write_repository(releases / f"v{version}", str(version)).iterdir():
                    os.utime(file, (published, published))
                result = download_from(source, tmp_path / "apt")
                assert result.returncode == 0, result.stdout + result.stderr
                assert (tmp_path / f"apt/weavenet_{version}_all.deb").exists()
        finally:
            server.shutdown()


def test_the_index_is_reproducible(repository: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "1700000000")
    packages = (repository / "Packages").read_bytes()
    apt_repository.write_index(repository)
    assert (repository / "Packages").read_bytes() == packages
    assert "Date: Tue, 14 Nov 2023 22:13:20 GMT\n" in (repository / "Release").read_text()


def test_apt_accepts_the_signed_repository(repository: Path, keyring: Path) -> None:
    result = download(repository, f"signed-by={keyring}")
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("name", [NEWEST, "Packages"])
def test_the_signature_covers_the_index_and_the_packages(repository: Path, keyring: Path, name: str) -> None:
    data = (repository / name).read_bytes()
    (repository / name).write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    result = download(repository, f"signed-by={keyring}")
    assert result.returncode != 0
    assert "Hash Sum mismatch" in result.stdout + result.stderr
