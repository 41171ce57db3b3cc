"""Unpacks packages of other Debian suites into directories, using the mirror that the local apt is configured with.

Nothing is installed: `apt-get` uses private lists and an empty status file, and no maintainer scripts run.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from tests.support import download_cache as cache

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
LEFT_OUT = ("doc", "man", "locale", "info", "bash-completion", "lintian")
"""Folders of /usr/share that nobody reads here."""

INSTALLED = "usr/share/dpkg-status"
"""In a root folder: what dpkg there should take for installed, once it is copied to /var/lib/dpkg/status."""

HOST_WITH_DOCKER = (
    *("base-passwd", "coreutils", "dash", "libc-bin", "mount", "util-linux"),
    *("busybox-static", "docker-buildx", "docker-cli", "docker-compose", "docker.io"),
    *("diffutils", "dpkg", "findutils", "tar"),
    *("iproute2", "iptables", "iputils-ping", "nftables", "python3"),
)
HOST_WITH_APT = (
    *("apt", "base-passwd", "bash", "coreutils", "dash", "diffutils", "findutils", "grep", "libc-bin", "sed"),
    *("iproute2", "mount", "nftables", "python3", "tar", "tini", "util-linux"),
)
KUBERNETES_TOOLS = ("kubernetes-client", "containernetworking-plugins", "conntrack")


def why_none() -> str:
    """Return why packages of other suites cannot be had here; empty when they may."""
    if os.geteuid() != 0:
        return "unpacking packages and making hosts of them needs root"
    if shutil.which("apt-get") is None or not Path(KEYRING).exists():
        return "this machine is no Debian: it has no apt-get, or no keys of Debian's archive"
    return ""


def kernel(suite: str) -> Path:
    """Return a folder with the User-Mode Linux of a suite. Raises: UnavailableError."""
    return _unpacked(suite, "kernel", ("user-mode-linux",), with_dependencies=False)


def root(suite: str, packages: tuple[str, ...]) -> Path:
    """Return a root folder in which programs of a suite run. Raises: UnavailableError."""
    return _unpacked(suite, "root", packages, with_dependencies=True)


def newest_docker() -> Path:
    """Return a root folder with the newest Docker that Debian has, Compose and Buildx. Raises: UnavailableError."""
    return root("sid", HOST_WITH_DOCKER)


def newest_containerd() -> Path:
    """Return a folder with the newest containerd that Debian has; it runs here, too. Raises: UnavailableError."""
    return _unpacked("sid", "containerd", ("containerd",), with_dependencies=False)


def nft(suite: str) -> tuple[str, ...]:
    """Return the command that runs the nft of a suite. Raises: UnavailableError."""
    folder = _unpacked(suite, "nftables", ("base-passwd", "libc-bin", "nftables"), with_dependencies=True)
    return ("chroot", str(folder), "/usr/sbin/nft")


def kubernetes_tools() -> Path:
    """Return a folder with kubectl 1.20, the reference network plugins and conntrack. Raises: UnavailableError."""
    return _unpacked("bookworm", "kubernetes", KUBERNETES_TOOLS, with_dependencies=False)


def prometheus() -> Path:
    """Return a folder with Prometheus of Debian 12 and its promtool. Raises: UnavailableError."""
    return _unpacked("bookworm", "prometheus", ("prometheus",), with_dependencies=False)


def mirror() -> str:
    """Return the URL of the Debian mirror that this machine's apt uses. Raises: UnavailableError."""
    form = "$(ORIGIN) $(LABEL) $(REPO_URI)"
    said = cache.run("apt-get", "indextargets", "--format", form, "Created-By: Packages", what="this machine's mirror")
    found = [line.split()[2] for line in said.splitlines() if line.startswith("Debian Debian ")]
    if not found:
        raise cache.UnavailableError("apt on this machine has no lists of Debian: run 'apt-get update'")
    return found[0]


def _unpacked(suite: str, kind: str, packages: tuple[str, ...], *, with_dependencies: bool) -> Path:
    """Return a folder with packages of a suite, made when it is missing. Raises: UnavailableError."""
    words = ("install", "--yes", "--download-only") if with_dependencies else ("download",)

    def make(path: Path) -> None:
        archives = apt.folder / f"{kind}.packages"
        archives.mkdir(exist_ok=True)
        apt.run(*words, *packages, archives=archives)
        if with_dependencies:
            _merge_folders(path)
        for file in files:
            _unpack(archives / file, path)
            _note_installed(archives / file, path / INSTALLED)
        if with_dependencies:
            _make_usable(path)
        shutil.rmtree(archives)

    with cache.locked(suite):
        apt = _Apt(suite)
        is_new = not cache.is_recent(apt.fetched)
        if is_new:
            apt.renew()
        while True:
            try:
                files = apt.files(kind, *words, *packages)
                return cache.made(f"{suite}-{kind}", cache.key_of(sorted(files)), make)
            except cache.UnavailableError:
                # The mirror may have replaced packages since the lists were read.
                if is_new:
                    raise
                apt.renew()
                is_new = True


class _Apt:
    """The machine's apt-get with lists of another suite."""

    def __init__(self, suite: str) -> None:
        self.suite = suite
        self.folder = cache.folder() / f"{suite}-apt"
        for place in ("lists/partial", "sources", "preferences", "archives/partial"):
            (self.folder / place).mkdir(parents=True, exist_ok=True)
        (self.folder / "status").touch()
        self.fetched = self.folder / "fetched"
        """Changed whenever the lists are new."""

    def run(self, *words: str, archives: Path | None = None) -> str:
        """Run apt-get, and return what it said. Raises: UnavailableError."""
        options = {
            "Dir::Etc::sourcelist": "/dev/null",
            "Dir::Etc::sourceparts": f"{self.folder}/sources",
            "Dir::Etc::preferences": "/dev/null",
            "Dir::Etc::preferencesparts": f"{self.folder}/preferences",
            "Dir::State": self.folder,
            "Dir::State::status": self.folder / "status",
            "Dir::Cache": self.folder,
            "Dir::Cache::archives": archives or self.folder / "archives",
            "Dir::Cache::pkgcache": "packages.bin",
            "APT::Install-Recommends": "false",
            "APT::Sandbox::User": "root",
            "APT::Keep-Downloaded-Packages": "true",
            "APT::Update::Post-Invoke-Success": "",
            # Else a mirror that gives nothing is a warning.
            "APT::Update::Error-Mode": "any",
            "Acquire::Languages": "none",
            "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled": "false",
            "Debug::NoLocking": "true",
        }
        given = (f"-o{name}={value}" for name, value in options.items())
        where = archives or self.folder
        return cache.run(
            "env", f"--chdir={where}", "apt-get", "--quiet=2", *given, *words, what=f"packages of Debian {self.suite}"
        )

    def renew(self) -> None:
        """Read the mirror's lists; old ones do where it gives none. Raises: UnavailableError."""
        fields = "Types: deb\nURIs: {}\nSuites: {}\nComponents: main\nSigned-By: {}\n"
        (self.folder / "sources" / "suite.sources").write_text(fields.format(mirror(), self.suite, KEYRING))
        try:
            self.run("update")
        except cache.UnavailableError:
            if not self.fetched.exists():
                raise
        self.fetched.touch()

    def files(self, kind: str, *words: str) -> tuple[str, ...]:
        """Return the packages' files that an action would download; `kind` names what is remembered of it."""
        known = self.folder / f"{kind}.files"
        if known.exists() and known.stat().st_mtime >= self.fetched.stat().st_mtime:
            asked, *files = known.read_text().splitlines()
            if asked == " ".join(words):
                return tuple(files)
        lines = self.run("--print-uris", *words).splitlines()
        files = [line.split()[1] for line in lines if line.startswith("'")]
        known.write_text("\n".join((" ".join(words), *files)))
        return tuple(files)


def _unpack(package: Path, target: Path) -> None:
    without = (f"--exclude=./usr/share/{name}" for name in LEFT_OUT)
    script = 'dpkg-deb --fsys-tarfile "$0" | tar -x --keep-directory-symlink "$@"'
    cache.run("bash", "-o", "pipefail", "-c", script, package, "-C", target, *without, what=package.name)


def _merge_folders(root: Path) -> None:
    """Make `/bin` and the like links into `/usr`, which packages of Debian 12 still take for folders."""
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")


def _note_installed(package: Path, status: Path) -> None:
    fields = cache.run("dpkg-deb", "--field", package, what=package.name).strip()
    status.parent.mkdir(parents=True, exist_ok=True)
    with status.open("a") as file:
        file.write(f"{fields}\nStatus: install ok installed\n\n")


def _make_usable(root: Path) -> None:
    """Do what packages' scripts would have done, as far as it is needed."""
    (root / "etc").mkdir(exist_ok=True)
    for name in ("passwd", "group"):
        shutil.copy(root / "usr/share/base-passwd" / f"{name}.master", root / "etc" / name)
    for program in ("iptables", "ip6tables"):
        for ending in ("", "-save", "-restore"):
            link = root / "usr/sbin" / f"{program}{ending}"
            if not link.exists():
                link.symlink_to(f"{program}-nft{ending}")
    shutil.rmtree(root / "var/run", ignore_errors=True)
    (root / "var").mkdir(exist_ok=True)
    (root / "var/run").symlink_to("/run")
    cache.run("chroot", root, "/usr/sbin/ldconfig", what="libraries of the root folder")
