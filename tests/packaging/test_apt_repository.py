"""A real apt accepts the repository that `make release` writes, and rejects it after tampering."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import apt_repository
import pytest

pytestmark = pytest.mark.skipif(shutil.which("apt-get") is None, reason="apt is not installed")
CONTROL = "Package: weavenet\nVersion: {}\nArchitecture: all\nMaintainer: a <a@example.org>\nDescription: one\n two\n"
NEWEST = "weavenet_1.10_all.deb"


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository with two versions of a small package."""
    directory, control = tmp_path / "repository", tmp_path / "tree/DEBIAN/control"
    directory.mkdir()
    control.parent.mkdir(parents=True)
    control.parent.chmod(0o755)
    for version in ("1.9", "1.10"):
        control.write_text(CONTROL.format(version))
        subprocess.run(("dpkg-deb", "--build", tmp_path / "tree", directory), check=True, capture_output=True)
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
    """Download the package with an apt that has its own configuration and state, and no other source."""
    root = repository.with_name("apt")
    for directory in ("etc/apt/apt.conf.d", "etc/apt/preferences.d", "var/lib/apt/lists", "var/cache/apt/archives"):
        (root / directory).mkdir(parents=True)
    (root / "etc/apt/sources.list").write_text(f"deb [{option}] copy:{repository} ./\n")
    (root / "apt.conf").write_text(f'Dir "{root}"; Dir::State::status "/dev/null"; APT::Sandbox::User "root";')
    script = "APT_CONFIG=$PWD/apt.conf; export APT_CONFIG; apt-get --error-on=any update && apt-get download weavenet"
    return subprocess.run(("sh", "-c", script), cwd=root, capture_output=True, text=True, check=False)


def test_apt_finds_the_newest_version_without_warnings(repository: Path) -> None:
    result = download(repository, "trusted=yes")
    assert (result.returncode, result.stderr) == (0, "")
    assert (repository.with_name("apt") / NEWEST).read_bytes() == (repository / NEWEST).read_bytes()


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
