"""Assembles the root file system of the agent's image: Debian packages, Python with its packages, and this project.

As for distroless images, Debian packages are downloaded and unpacked, without running their scripts. Python packages
have the versions in the virtual environment, with which the tests ran. There is no shell and no package manager. The
result is reproducible: sorted names, no timestamps, and unchecked hash-based bytecode. Only `try_out` runs programs of
the tree, so the rest works for any architecture without emulation.
"""

import functools
import re
import shutil
import subprocess
import tarfile
import tomllib
from importlib.metadata import distribution
from pathlib import Path

import interpreter
import wheels
from architectures import Architecture
from pip._vendor.packaging.requirements import Requirement
from pip._vendor.packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[1]
APT = ROOT / "build" / "apt"
WHEELS = ROOT / "build" / "wheels"
UNIT = ROOT / "packaging" / "weave.service"
"""For hosts on which `weave.sh` unpacks the image."""
SOURCES = ("crdt", "core", "datapath", "adapters")
SUFFIXES = (".py", ".o", ".c", ".css", ".html", ".mjs", ".svg", "")
"""Files without a suffix are the shim and CNI binaries. The simulator is not included."""
PACKAGES = ("libsqlite3-0", "nftables", "iptables")
UNWANTED_PACKAGES = re.compile(r"gcc-\d+-base")
"""This has only documentation."""
UNWANTED_FILES = (
    *("usr/share/[!d]*", "usr/share/d[!o]*", "usr/share/doc/*/[!c]*", "usr/share/doc/*/changelog*"),
    *("etc/*", "lib/*/libnss_hesiod*", "usr/lib/*/gconv", "usr/lib/binfmt.d", "usr/lib/mime", "usr/lib/systemd"),
)
"""The files in /etc are replaced by `FILES`. Of the documentation, only copyright files are kept."""
FILES = {
    "etc/passwd": "root:x:0:0:root:/root:/bin/false\n",
    "etc/group": "root:x:0:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    "usr/bin/weave": "#!/usr/bin/python3 -P\nimport sys\nfrom adapters.command.cli import main\nsys.exit(main())\n",
}
DIRECTORIES = ("dev", "etc", "proc", "root", "run", "sys", "tmp", "var/lib/weave")
LINKS = {"var/run": "/run"}
SITE = f"usr/{interpreter.SITE}"
INPUTS = (Path(__file__), Path(wheels.__file__), wheels.LOCK, *interpreter.INPUTS)
"""The files on which the result of `add_python` depends."""
MODULES = (
    "adapters.agent.__main__",
    *(f"adapters.agent.subcommands.{name}" for name in ("agent", "doctor", "history", "setup", "stop_and_reset")),
    "adapters.docker_proxy.__main__",
    "adapters.dns_server.worker",
    "datapath.sleeve.worker",
    "sqlite3",
    "ssl",
)
"""The modules of the agent and its helper processes, which are test-imported in the finished tree."""


def debian_versions(architecture: Architecture) -> list[str]:
    """Return `NAME=VERSION` of all required Debian packages. Raises: CalledProcessError."""
    packages = re.findall(r"^Inst (\S+) \((\S+) ", _apt_install(architecture, "--simulate"), re.M)
    return sorted(f"{name}={version}" for name, version in packages if not UNWANTED_PACKAGES.fullmatch(name))


def debian_records(architecture: Architecture) -> list[str]:
    """Return the control fields of all required Debian packages. Raises: CalledProcessError."""
    command = ("apt-cache", *_apt_options(architecture), "show", *debian_versions(architecture))
    return subprocess.check_output(command, text=True).strip().split("\n\n")


def python_versions() -> dict[str, str]:
    """Return the version of every Python package that the project needs, by normalised name."""
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    versions: dict[str, str] = {}
    while needed:
        requirement = Requirement(needed.pop())
        name = canonicalize_name(requirement.name)
        if name in versions or (requirement.marker and not requirement.marker.evaluate({"extra": ""})):
            continue
        installed = distribution(name)
        versions[name] = installed.version
        needed += installed.requires or []
    return dict(sorted(versions.items()))


def make_base(tree: Path, architecture: Architecture) -> None:
    """Fill a directory with Debian's programs and the Python packages. Raises: CalledProcessError, OSError."""
    _apt_install(architecture, "--download-only")
    for name, _, version in (spec.partition("=") for spec in debian_versions(architecture)):
        (package,) = (APT / architecture.name).glob(f"{name}_{version.replace(':', '%3a')}_*.deb")
        subprocess.run(("dpkg-deb", "--extract", package, tree), check=True)
    for pattern in UNWANTED_FILES:
        interpreter.remove(tree, pattern)
    for directory in DIRECTORIES:
        (tree / directory).mkdir(parents=True, exist_ok=True)
    for link, target in LINKS.items():
        (tree / link).symlink_to(target)
    for file, text in FILES.items():
        (tree / file).write_text(text)
    (tree / "usr/bin/weave").chmod(0o755)
    add_python(tree / "usr", "/usr", architecture)


def add_python(target: Path, prefix: str, architecture: Architecture) -> None:
    """Add Python and the dependencies to `target`, which will be installed as `prefix`. Raises: CalledProcessError."""
    interpreter.unpack(target, prefix, architecture)
    site = target / interpreter.SITE
    for wheel in wheels.download(python_versions(), architecture, WHEELS):
        wheels.unpack(wheel, site)
    subprocess.run(("llvm-strip", "--strip-unneeded", *site.rglob("*.so")), check=True)
    interpreter.compile_modules(site, target=target, prefix=prefix)


def make_application(tree: Path, architecture: Architecture) -> None:
    """Fill a directory with this project's files."""
    for file in sources(architecture):
        target = tree / SITE / file.relative_to(ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, target)
    interpreter.compile_modules(tree / SITE, target=tree, prefix="/")
    (tree / "usr/lib/systemd/system").mkdir(parents=True)
    shutil.copy(UNIT, tree / "usr/lib/systemd/system")


def sources(architecture: Architecture) -> list[Path]:
    """Return this project's files that an agent needs."""
    paths = (path for name in SOURCES for path in (ROOT / name).rglob("*") if architecture.needs(path))
    return sorted(
        path for path in paths if path.is_file() and path.suffix in SUFFIXES and "__pycache__" not in str(path)
    )


def project_files(architecture: Architecture) -> list[Path]:
    """Return the modules, and the data that `pyproject.toml` names, without binaries for other architectures."""
    options = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    directories = [pattern.rstrip("*") for pattern in options["packages"]["find"]["include"]]
    paths = {path for directory in directories for path in (ROOT / directory).rglob("*.py")}
    for directory, patterns in options["package-data"].items():
        paths.update(path for pattern in patterns for path in (ROOT / directory).glob(pattern) if path.is_file())
    return sorted(filter(architecture.needs, paths))


def pack(tree: Path, file: Path) -> None:
    """Write a reproducible tar of a tree."""
    with tarfile.open(file, "w", format=tarfile.PAX_FORMAT) as tar:
        for path in sorted(tree.rglob("*")):
            tar.add(path, str(path.relative_to(tree)), recursive=False, filter=_normalised)


def try_out(tree: Path, architecture: Architecture) -> None:
    """Check that the agent's modules and nft load in a scratch copy of the tree. Raises: CalledProcessError."""
    enter = ("unshare", "--map-root-user", "--root", str(tree))
    if not architecture.is_native:
        emulator = f"qemu-{architecture.machine}-static"
        if (path := shutil.which(emulator)) is None:
            raise SystemExit(f"image: {emulator} is needed to check the image; install qemu-user-static")
        shutil.copy(path, tree)
        enter += (f"/{emulator}",)
    code = "import " + ", ".join(MODULES)
    environment = {"PATH": "/usr/sbin:/usr/bin", "PYTHONDONTWRITEBYTECODE": "1"}
    subprocess.run((*enter, "/usr/bin/python3", "-P", "-c", code), check=True, env=environment)
    # Even `nft --version` opens a netfilter socket, which QEMU does not emulate.
    (loader,) = tree.glob("lib/*-linux-gnu/ld-linux*")
    load_nft = (f"/{loader.relative_to(tree)}", "--list", "/usr/sbin/nft")
    subprocess.run((*enter, *load_nft), check=True, env=environment, stdout=subprocess.DEVNULL)


def _normalised(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Remove a member's owner and timestamp, and normalise its mode."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    member.mtime = 0
    member.mode = 0o755 if member.isdir() or member.mode & 0o100 else 0o644
    return member


def _apt_install(architecture: Architecture, action: str) -> str:
    """Run `apt-get install` for the packages as if none were installed; return its output."""
    apt_get = ("apt-get", "-qq", "-y", *_apt_options(architecture))
    command = (*apt_get, action, "install", *PACKAGES)
    try:
        return subprocess.check_output(command, text=True)
    except subprocess.CalledProcessError:
        # A fresh machine has no package lists yet, and stale lists name versions that the mirror no longer has.
        subprocess.run(("apt-get", "-qq", "update") if architecture.is_native else (*apt_get, "update"), check=True)
        return subprocess.check_output(command, text=True)


@functools.cache
def _apt_options(architecture: Architecture) -> tuple[str, ...]:
    """Return apt's options. Another architecture needs package lists of its own, which the first call updates."""
    directory = APT / architecture.name
    for name in ("partial", "lists/partial"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    (directory / "status").touch()
    options = (
        *(f"-oDir::State::status={directory}/status", f"-oDir::Cache::archives={directory}"),
        *("-oAPT::Install-Recommends=false", "-oAPT::Sandbox::User=root", "-oDebug::NoLocking=true"),
    )
    if not architecture.is_native:
        options += (
            *(f"-oAPT::Architecture={architecture.name}", f"-oAPT::Architectures={architecture.name}"),
            f"-oDir::State::lists={directory}/lists",
            *(f"-oDir::Cache::pkgcache={directory}/lists.bin", "-oDir::Cache::srcpkgcache="),
            *("-oAcquire::Languages=none", "-oAcquire::IndexTargets::deb::DEP-11::DefaultEnabled=false"),
        )
        subprocess.run(("apt-get", "-qq", *options, "update"), check=True)
    return options
