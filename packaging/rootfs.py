"""The files of the agent's image: programs of Debian, Python packages as this environment has them, and this project.

Nothing is installed and nothing is run to get there: Debian's packages are downloaded and unpacked, the way distroless
images are made; Python packages are copied from the virtual environment, so the image has what the tests have run with.
No shell, no package manager. Every byte follows from the versions: sorted names, no times, byte code checked by nobody.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from importlib.metadata import distribution
from pathlib import Path

from pip._vendor.packaging.requirements import Requirement

ROOT = Path(__file__).parents[1]
ARCHIVES = ROOT / "build" / "apt"
UNIT = ROOT / "packaging" / "weave.service"
"""For hosts on which `weave.sh` unpacks the image."""
SOURCES = ("crdt", "core", "datapath", "adapters")
SUFFIXES = (".py", ".o", ".c", ".css", ".html", ".mjs", ".svg", "")
"""Without one: the binaries for containers and for CNI. The simulator stays at home."""
PYTHON = (3, 11)
"""Debian 12's: extension modules of the environment have to fit it, and so does byte code."""
PACKAGES = ("python3.11-minimal", "libpython3.11-stdlib", "nftables", "iptables")
UNWANTED_PACKAGES = re.compile(
    r"dpkg|tar|libacl1|libselinux1|libpcre2.*|libzstd1|gcc-\d+-base|media-types|readline-common|libreadline8"
    r"|libdb5\.3|libgssapi.*|libk5crypto3|libkrb5.*|libkeyutils1|libcom-err2|libnsl2|libtirpc.*|libncursesw6"
)
"""For maintainer scripts, and for modules of Python that nothing here imports (below)."""
UNWANTED_FILES = (
    *("usr/share/[!d]*", "usr/share/d[!o]*", "usr/share/doc/*/[!c]*", "usr/share/doc/*/changelog*"),
    *("etc/*", "lib/*/libnss_hesiod*", "usr/lib/*/gconv", "usr/lib/binfmt.d", "usr/lib/mime", "usr/lib/systemd"),
    *(f"usr/lib/python3.11/{name}" for name in ("config-*", "distutils", "ensurepip", "idlelib", "lib2to3")),
    *(f"usr/lib/python3.11/{name}" for name in ("pydoc_data", "test", "tkinter", "turtledemo")),
    *(f"usr/lib/python3.11/lib-dynload/{name}.*" for name in ("_curses*", "_dbm", "_gdbm", "_tkinter", "nis")),
    *("usr/lib/python3.11/lib-dynload/readline.*", "usr/lib/python3.11/sitecustomize.py"),
)
"""Everything in /etc is written below; of the documentation, copyright files stay."""
FILES = {
    "etc/passwd": "root:x:0:0:root:/root:/bin/false\n",
    "etc/group": "root:x:0:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    "usr/bin/weave": "#!/usr/bin/python3 -P\nimport sys\nfrom adapters.command.cli import main\nsys.exit(main())\n",
}
DIRECTORIES = ("dev", "etc", "proc", "root", "run", "sys", "tmp", "var/lib/weave", "usr/lib/python3/dist-packages")
LINKS = {"usr/bin/python3": "python3.11", "var/run": "/run"}
SITE = "usr/lib/python3/dist-packages"
MODULES = (
    "adapters.agent.__main__",
    "adapters.agent.main",
    "adapters.docker_proxy.__main__",
    "adapters.dns_server.worker",
    "datapath.sleeve.worker",
    "sqlite3",
)
"""What the agent and its processes import, tried once in the finished tree."""


def debian_versions() -> list[str]:
    """Return `NAME=VERSION` of all Debian packages there have to be. Raises: CalledProcessError."""
    try:
        shown = _apt("--simulate")
    except subprocess.CalledProcessError:
        # A fresh machine has no lists yet.
        subprocess.run(("apt-get", "update", "-qq"), check=True)
        shown = _apt("--simulate")
    found = re.findall(r"^Inst (\S+) \((\S+) ", shown, re.M)
    return sorted(f"{name}={version}" for name, version in found if not UNWANTED_PACKAGES.fullmatch(name))


def python_versions() -> dict[str, str]:
    """Return the version of every Python package that the project needs, by name."""
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    found: dict[str, str] = {}
    while needed:
        requirement = Requirement(needed.pop())
        if requirement.name in found or (requirement.marker and not requirement.marker.evaluate({"extra": ""})):
            continue
        there = distribution(requirement.name)
        found[requirement.name] = there.version
        needed += there.requires or []
    return dict(sorted(found.items()))


def make_base(tree: Path) -> None:
    """Fill a directory with Debian's programs and the Python packages. Raises: CalledProcessError, OSError."""
    if sys.version_info[:2] != PYTHON:
        raise SystemExit(f"image: requires Debian 12's Python 3.11, but this is {sys.version.split()[0]}")
    try:
        _apt("--download-only")
    except subprocess.CalledProcessError:
        # The lists are so old that the packages are gone.
        subprocess.run(("apt-get", "update", "-qq"), check=True)
        _apt("--download-only")
    for name, _, version in (spec.partition("=") for spec in debian_versions()):
        (package,) = ARCHIVES.glob(f"{name}_{version.replace(':', '%3a')}_*.deb")
        subprocess.run(("dpkg-deb", "--extract", package, tree), check=True)
    for pattern in UNWANTED_FILES:
        for path in tree.glob(pattern):
            _remove(path)
    for directory in DIRECTORIES:
        (tree / directory).mkdir(parents=True, exist_ok=True)
    for link, target in LINKS.items():
        (tree / link).symlink_to(target)
    for file, text in FILES.items():
        (tree / file).write_text(text)
    (tree / "usr/bin/weave").chmod(0o755)
    for name in python_versions():
        _copy_distribution(name, tree / SITE)
    libraries = [path for path in (tree / SITE).rglob("*.so*") if path.is_file()]
    subprocess.run(("llvm-strip", "--strip-unneeded", *libraries), check=True)
    _compile(tree / "usr/lib", tree)


def make_application(tree: Path) -> None:
    """Fill a directory with what is this project's own."""
    for file in sources():
        target = tree / SITE / file.relative_to(ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, target)
    _compile(tree / SITE, tree)
    (tree / "usr/lib/systemd/system").mkdir(parents=True)
    shutil.copy(UNIT, tree / "usr/lib/systemd/system")


def sources() -> list[Path]:
    """Return this project's files that an agent needs."""
    found = (path for name in SOURCES for path in (ROOT / name).rglob("*"))
    return sorted(
        path for path in found if path.is_file() and path.suffix in SUFFIXES and "__pycache__" not in str(path)
    )


def project_files() -> list[Path]:
    """Return all files that `pip install` would install: modules, and data as `pyproject.toml` names it."""
    options = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    folders = [pattern.rstrip("*") for pattern in options["packages"]["find"]["include"]]
    found = {path for folder in folders for path in (ROOT / folder).rglob("*.py")}
    for folder, patterns in options["package-data"].items():
        found.update(path for pattern in patterns for path in (ROOT / folder).glob(pattern) if path.is_file())
    return sorted(found)


def pack(tree: Path, file: Path) -> None:
    """Write a tar of a tree, the same for the same files."""
    with tarfile.open(file, "w", format=tarfile.PAX_FORMAT) as tar:
        for path in sorted(tree.rglob("*")):
            tar.add(path, str(path.relative_to(tree)), recursive=False, filter=_anonymous)


def try_out(tree: Path) -> None:
    """See that everything is there that the agent imports and runs. Raises: CalledProcessError."""
    enter = ("unshare", "--map-root-user", "--root", str(tree))
    code = "import " + ", ".join(MODULES)
    environment = {"PATH": "/usr/sbin:/usr/bin", "PYTHONDONTWRITEBYTECODE": "1"}
    subprocess.run((*enter, "/usr/bin/python3", "-P", "-c", code), check=True, env=environment)
    subprocess.run((*enter, "/usr/sbin/nft", "--version"), check=True, env=environment, stdout=subprocess.DEVNULL)


def _anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Take from a file what depends on when and by whom it was made."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    member.mtime = 0
    member.mode = 0o755 if member.isdir() or member.mode & 0o100 else 0o644
    return member


def _apt(*words: str) -> str:
    """Do something with the packages as if none were installed; return what apt says."""
    (ARCHIVES / "partial").mkdir(parents=True, exist_ok=True)
    (ARCHIVES / "status").touch()
    options = {
        "Dir::State::status": ARCHIVES / "status",
        "Dir::Cache::archives": ARCHIVES,
        "APT::Install-Recommends": "false",
        "APT::Sandbox::User": "root",
        "Debug::NoLocking": "true",
    }
    told = [word for name, value in options.items() for word in ("-o", f"{name}={value}")]
    command = ("apt-get", "-qq", "-y", *told, *words, "install", *PACKAGES)
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def _copy_distribution(name: str, site: Path) -> None:
    there = distribution(name)
    for file in there.files or ():
        is_noise = file.parts[0] == ".." or "__pycache__" in file.parts or file.suffix in (".pyi", ".pyx", ".c", ".h")
        is_record = file.parts[0].endswith(".dist-info") and not file.name.startswith(("METADATA", "LICENSE"))
        if is_noise or is_record:
            continue
        target = site / file
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(there.locate_file(file), target)


def _compile(directory: Path, tree: Path) -> None:
    """Put byte code beside sources: an agent that compiled for itself would start two seconds later."""
    # In a process of its own, because the bytes depend on which strings the compiler's process has seen before.
    options = ("-q", "--invalidation-mode=unchecked-hash", "-s", tree, "-p", "/")
    subprocess.run((sys.executable, "-I", "-S", "-m", "compileall", *options, directory), check=True)


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
