"""Unpacks packages of other Debian suites into directories, using the mirror that the local apt is configured with.

Nothing is installed: `apt-get` uses private lists and an empty status file, and no maintainer scripts run.
"""

import re
import shutil
from pathlib import Path

from tests.support import download_cache as cache
from tests.support.privileges import why_unprivileged

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
LEFT_OUT = ("doc", "man", "locale", "info", "bash-completion", "lintian")
"""Subdirectories of /usr/share that the tests do not need."""

INSTALLED = "usr/share/dpkg-status"
"""The dpkg status file of the unpacked packages, relative to the root. Copy it to /var/lib/dpkg/status to use dpkg."""

HOST_WITH_DOCKER = (
    *("base-passwd", "coreutils", "dash", "libc-bin", "mount", "util-linux"),
    *("busybox-static", "docker-buildx", "docker-cli", "docker-compose", "docker.io"),
    *("diffutils", "dpkg", "findutils", "tar"),
    *("iproute2", "iptables", "iputils-ping", "nftables", "python3"),
)
HOST_WITH_APT = (
    *("apt", "base-passwd", "bash", "coreutils", "dash", "diffutils", "findutils", "grep", "libc-bin", "sed"),
    *("iproute2", "libsqlite3-0", "mount", "nftables", "tar", "tini", "util-linux"),
)
APPLICATIONS = (
    *("base-passwd", "busybox-static", "coreutils", "dash", "libc-bin"),
    *("nginx", "postgresql-15", "python3-psycopg2", "python3-redis", "redis-server"),
)
MULTICAST_TOOLS = ("avahi-daemon", "base-passwd", "coreutils", "cyclonedds-tools", "dash", "libc-bin", "libnss-mdns")
KUBERNETES_TOOLS = ("kubernetes-client", "containernetworking-plugins", "conntrack")


def why_none() -> str:
    """Return why packages of other suites are unavailable on this machine; empty if they are available."""
    if reason := why_unprivileged():
        return reason
    if shutil.which("apt-get") is None or not Path(KEYRING).exists():
        return "this machine is no Debian: it has no apt-get, or no keys of Debian's archive"
    return ""


def kernel(suite: str) -> Path:
    """Return a directory with the User-Mode Linux of a suite. Raises: UnavailableError."""
    return _unpacked(suite, "kernel", ("user-mode-linux",), with_dependencies=False)


def cloud_kernel(suite: str) -> Path:
    """Return a directory with the current kernel of a suite for virtual machines. Raises: UnavailableError."""
    meta = _unpacked(suite, "cloud-meta", ("linux-image-cloud-amd64",), with_dependencies=False)
    package = re.findall(r"linux-image-\d\S+", (meta / INSTALLED).read_text())[0]
    image = _unpacked(suite, "cloud-image", (package,), with_dependencies=False)
    # After Debian 13, that package only depends on those with the files.
    parts = re.findall(r"linux-(?:base|binary|modules)-\d\S+", (image / INSTALLED).read_text())
    return _unpacked(suite, "cloud-parts", tuple(parts), with_dependencies=False) if parts else image


def guest_tools() -> Path:
    """Return a directory with the programs that a guest in QEMU needs. Raises: UnavailableError."""
    packages = ("busybox-static", "ethtool", "kmod", "wireguard-tools")
    return _unpacked("bookworm", "guest-tools", packages, with_dependencies=False)


def root(suite: str, packages: tuple[str, ...]) -> Path:
    """Return a root directory in which programs of a suite run. Raises: UnavailableError."""
    return _unpacked(suite, f"root-{cache.key_of(packages)}", packages, with_dependencies=True)


def newest_docker() -> Path:
    """Return a root directory with the newest Docker that Debian has, Compose and Buildx. Raises: UnavailableError."""
    return root("sid", HOST_WITH_DOCKER)


def compose() -> Path:
    """Return Debian 13's Compose plugin, the oldest supported one; it runs here, too. Raises: UnavailableError."""
    directory = _unpacked("trixie", "compose", ("docker-compose",), with_dependencies=False)
    return directory / "usr/libexec/docker/cli-plugins/docker-compose"


def registry() -> Path:
    """Return the program of Docker's registry. Raises: UnavailableError."""
    return _unpacked("bookworm", "registry", ("docker-registry",), with_dependencies=False) / "usr/bin/docker-registry"


def newest_containerd() -> Path:
    """Return a directory with the newest containerd that Debian has; it runs here, too. Raises: UnavailableError."""
    return _unpacked("sid", "containerd", ("containerd",), with_dependencies=False)


def nft(suite: str) -> tuple[str, ...]:
    """Return the command that runs the nft of a suite. Raises: UnavailableError."""
    directory = _unpacked(suite, "nftables", ("base-passwd", "libc-bin", "nftables"), with_dependencies=True)
    return ("chroot", str(directory), "/usr/sbin/nft")


def kubernetes_tools() -> Path:
    """Return a directory with kubectl 1.20, the reference network plugins and conntrack. Raises: UnavailableError."""
    return _unpacked("bookworm", "kubernetes", KUBERNETES_TOOLS, with_dependencies=False)


def applications() -> Path:
    """Return a root directory with PostgreSQL, Redis, nginx and Python's clients. Raises: UnavailableError."""
    directory = _unpacked("bookworm", "applications", APPLICATIONS, with_dependencies=True)
    (directory / "tmp").mkdir(exist_ok=True)
    (directory / "tmp").chmod(0o1777)
    return directory


def multicast_tools() -> Path:
    """Return a root directory with Cyclone DDS and Avahi. Raises: UnavailableError."""
    return _unpacked("bookworm", "multicast", MULTICAST_TOOLS, with_dependencies=True)


def systemd_resolved(suite: str, packages: tuple[str, ...]) -> Path:
    """Return a root directory with systemd-resolved among its packages. Raises: UnavailableError."""
    return _unpacked(suite, f"resolved{len(packages)}", packages, with_dependencies=True)


def nebula() -> Path:
    """Return the directory with the programs of the mesh VPN Nebula. Raises: UnavailableError."""
    return _unpacked("bookworm", "nebula", ("nebula",), with_dependencies=False) / "usr/bin"


def ufw() -> Path:
    """Return a directory with ufw. Raises: UnavailableError."""
    return _unpacked("bookworm", "ufw", ("ufw",), with_dependencies=False)


def firewalld() -> Path:
    """Return a root directory with Debian 13's firewalld. Raises: UnavailableError."""
    packages = ("base-passwd", "libc-bin", "netbase", "nftables", "firewalld")
    directory = _unpacked("trixie", "firewalld", packages, with_dependencies=True)
    for mount_point in ("dev", "proc", "run", "tmp"):
        (directory / mount_point).mkdir(exist_ok=True)
    return directory


def prometheus() -> Path:
    """Return a directory with Prometheus of Debian 12 and its promtool. Raises: UnavailableError."""
    return _unpacked("bookworm", "prometheus", ("prometheus",), with_dependencies=False)


def mirror() -> str:
    """Return the URL of the Debian mirror that this machine's apt uses. Raises: UnavailableError."""
    template = "$(ORIGIN) $(LABEL) $(REPO_URI)"
    stdout = cache.run(
        "apt-get", "indextargets", "--format", template, "Created-By: Packages", what="this machine's mirror"
    )
    urls = [line.split()[2] for line in stdout.splitlines() if line.startswith("Debian Debian ")]
    if not urls:
        raise cache.UnavailableError("apt on this machine has no lists of Debian: run 'apt-get update'")
    return urls[0]


def _unpacked(suite: str, kind: str, packages: tuple[str, ...], *, with_dependencies: bool) -> Path:
    """Return a directory with packages of a suite, creating it if it is missing. Raises: UnavailableError."""
    args = ("install", "--yes", "--download-only") if with_dependencies else ("download",)

    def make(path: Path) -> None:
        archives = apt.directory / f"{kind}.packages"
        archives.mkdir(exist_ok=True)
        apt.run(*args, *packages, archives=archives)
        if with_dependencies:
            _merge_usr(path)
        for file in files:
            _unpack(archives / file, path)
            _record_installed(archives / file, path / INSTALLED)
        if with_dependencies:
            _configure_root(path)
        shutil.rmtree(archives)

    with cache.locked(suite):
        apt = _Apt(suite)
        is_updated = not cache.is_recent(apt.fetched)
        if is_updated:
            apt.update_lists()
        while True:
            try:
                files = apt.files(kind, *args, *packages)
                return cache.made(f"{suite}-{kind}", cache.key_of(sorted(files)), make)
            except cache.UnavailableError:
                # The mirror may have replaced packages since the lists were read.
                if is_updated:
                    raise
                apt.update_lists()
                is_updated = True


class _Apt:
    """The machine's apt-get with lists of another suite."""

    def __init__(self, suite: str) -> None:
        self.suite = suite
        self.directory = cache.folder() / f"{suite}-apt"
        for subdirectory in ("lists/partial", "sources", "preferences", "archives/partial"):
            (self.directory / subdirectory).mkdir(parents=True, exist_ok=True)
        (self.directory / "status").touch()
        self.fetched = self.directory / "fetched"
        """A stamp file that is touched whenever the package lists are updated."""

    def run(self, *args: str, archives: Path | None = None) -> str:
        """Run apt-get, and return its output. Raises: UnavailableError."""
        options = {
            "Dir::Etc::sourcelist": "/dev/null",
            "Dir::Etc::sourceparts": f"{self.directory}/sources",
            "Dir::Etc::preferences": "/dev/null",
            "Dir::Etc::preferencesparts": f"{self.directory}/preferences",
            "Dir::State": self.directory,
            "Dir::State::status": self.directory / "status",
            "Dir::Cache": self.directory,
            "Dir::Cache::archives": archives or self.directory / "archives",
            "Dir::Cache::pkgcache": "packages.bin",
            "APT::Install-Recommends": "false",
            "APT::Sandbox::User": "root",
            "APT::Keep-Downloaded-Packages": "true",
            "APT::Update::Post-Invoke-Success": "",
            # Otherwise an unreachable mirror is only a warning.
            "APT::Update::Error-Mode": "any",
            "Acquire::Languages": "none",
            "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled": "false",
            "Debug::NoLocking": "true",
        }
        flags = (f"-o{name}={value}" for name, value in options.items())
        cwd = archives or self.directory
        return cache.run(
            "env", f"--chdir={cwd}", "apt-get", "--quiet=2", *flags, *args, what=f"packages of Debian {self.suite}"
        )

    def update_lists(self) -> None:
        """Update the package lists; keep the old ones if the mirror is unreachable. Raises: UnavailableError."""
        fields = "Types: deb\nURIs: {}\nSuites: {}\nComponents: main\nSigned-By: {}\n"
        (self.directory / "sources" / "suite.sources").write_text(fields.format(mirror(), self.suite, KEYRING))
        try:
            self.run("update")
        except cache.UnavailableError:
            if not self.fetched.exists():
                raise
        self.fetched.touch()

    def files(self, kind: str, *args: str) -> tuple[str, ...]:
        """Return the package files that an action would download; the result is cached under the name `kind`."""
        cache_file = self.directory / f"{kind}.files"
        if cache_file.exists() and cache_file.stat().st_mtime >= self.fetched.stat().st_mtime:
            cached_args, *files = cache_file.read_text().splitlines()
            if cached_args == " ".join(args):
                return tuple(files)
        lines = self.run("--print-uris", *args).splitlines()
        files = [line.split()[1] for line in lines if line.startswith("'")]
        cache_file.write_text("\n".join((" ".join(args), *files)))
        return tuple(files)


def _unpack(package: Path, target: Path) -> None:
    excludes = (f"--exclude=./usr/share/{name}" for name in LEFT_OUT)
    script = 'dpkg-deb --fsys-tarfile "$0" | tar -x --keep-directory-symlink "$@"'
    cache.run("bash", "-o", "pipefail", "-c", script, package, "-C", target, *excludes, what=package.name)


def _merge_usr(root: Path) -> None:
    """Symlink `/bin`, `/sbin` and `/lib*` into `/usr`; Debian 12's packages still ship them as directories."""
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")


def _record_installed(package: Path, status: Path) -> None:
    fields = cache.run("dpkg-deb", "--field", package, what=package.name).strip()
    status.parent.mkdir(parents=True, exist_ok=True)
    with status.open("a") as file:
        file.write(f"{fields}\nStatus: install ok installed\n\n")


def _configure_root(root: Path) -> None:
    """Do the part of the maintainer scripts' work that the tests need."""
    (root / "etc").mkdir(exist_ok=True)
    for name in ("passwd", "group"):
        shutil.copy(root / "usr/share/base-passwd" / f"{name}.master", root / "etc" / name)
    for program in ("iptables", "ip6tables"):
        for suffix in ("", "-save", "-restore"):
            link = root / "usr/sbin" / f"{program}{suffix}"
            if not link.exists():
                link.symlink_to(f"{program}-nft{suffix}")
    shutil.rmtree(root / "var/run", ignore_errors=True)
    (root / "var").mkdir(exist_ok=True)
    (root / "var/run").symlink_to("/run")
    cache.run("chroot", root, "/usr/sbin/ldconfig", what="libraries of the root directory")
