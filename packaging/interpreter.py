"""The Python that the Debian package, the image and the Docker plugin carry: the part of conda-forge's that they need.

SQLite, libgcc and the C library are the distribution's.
"""

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import interpreter_lock
from architectures import Architecture

VERSION = (Path(__file__).parents[1] / ".python-version").read_text().strip()
PROGRAM = f"bin/python{VERSION}"
LIBRARY = f"lib/python{VERSION}"
SITE = f"{LIBRARY}/site-packages"
FETCHER = Path(__file__).with_name("fetch_interpreter.py")
INPUTS = (Path(__file__), FETCHER, Path(interpreter_lock.__file__), interpreter_lock.LOCK)
"""The files on which the result of `unpack` depends."""
UNWANTED = (
    *("config-*", "curses", "ensurepip", "idlelib", "pydoc_data", "site-packages/*", "test", "tkinter", "turtle*"),
    *("venv", "**/__pycache__", "*.orig"),
    *(f"lib-dynload/{name}.*" for name in ("_curses*", "*test*", "_tkinter", "_uuid", "readline", "xx*")),
    *(f"lib-dynload/{name}.*" for name in ("_bz2", "_lzma", "_remote_debugging", "_zstd")),
)
"""The parts of the standard library that are for development, or need libraries that are not shipped."""
ONLY_FOR_DEVELOPMENT = ("bzip2", "liblzma", "zstd")
"""The packages of the lock that are not shipped. The agent would load them with `shutil`, and never use them."""


def shipped_pins(machine: str) -> list[interpreter_lock.Pin]:
    """Return the packages of which `unpack` adds files."""
    return [pin for pin in interpreter_lock.read(machine) if pin.name not in ONLY_FOR_DEVELOPMENT]


def unpack(target: Path, prefix: str, architecture: Architecture) -> None:
    """Add the interpreter to `target`, which will be installed as `prefix`. Raises: CalledProcessError, OSError."""
    with tempfile.TemporaryDirectory() as directory:
        source = Path(directory, "python")
        options = (f"--machine={architecture.machine}", f"--prefix={prefix}")
        subprocess.run((sys.executable, FETCHER, *options, source), check=True)
        for pattern in UNWANTED:
            remove(source / LIBRARY, pattern)
        for name in ONLY_FOR_DEVELOPMENT:
            remove(source / "share/licenses", f"{name}-*")
        _compile_standard_library(source / LIBRARY, target=source, prefix=prefix)
        for name in (LIBRARY, "share/licenses", "ssl"):
            shutil.copytree(source / name, target / name, symlinks=True)
        (target / "bin").mkdir(exist_ok=True)
        shutil.copy(source / PROGRAM, target / PROGRAM)
        (target / "bin/python3").symlink_to(Path(PROGRAM).name)
        programs = [target / PROGRAM, *(target / LIBRARY).glob("lib-dynload/*.so")]
        libraries = [shutil.copy(file, target / "lib") for file in _linked_libraries(programs, source / "lib")]
    subprocess.run(("llvm-strip", "--strip-unneeded", *programs, *libraries), check=True)


def compile_modules(*paths: Path, target: Path, prefix: str, options: Sequence[str] = ()) -> None:
    """Add reproducible bytecode, which suits all architectures, to `paths` in a `target` as for `unpack`."""
    # Use a fresh process, because the bytecode depends on which strings the compiler has interned before. Without the
    # columns of each instruction, a host takes 1 MiB less; tracebacks keep their lines.
    compileall = (sys.executable, "-I", "-S", "-X", "no_debug_ranges", "-m", "compileall", "-qf", *options)
    subprocess.run((*compileall, "--invalidation-mode=unchecked-hash", "-s", target, "-p", prefix, *paths), check=True)


def remove(directory: Path, pattern: str) -> None:
    """Remove the files and directories that match a pattern."""
    for path in list(directory.glob(pattern)):
        if path.is_dir(follow_symlinks=False):
            shutil.rmtree(path)
        else:
            path.unlink()


def _compile_standard_library(library: Path, *, target: Path, prefix: str) -> None:
    """Replace the source with bytecode that has no docstrings, as in CPython's embeddable package for Windows.

    That saves a host's five processes 3 MiB of memory, and 13 MiB of disk space.
    """
    compile_modules(library, target=target, prefix=prefix, options=("-b", "-o", "2"))
    remove(library, "**/*.py")


def _linked_libraries(programs: list[Path], directory: Path) -> list[Path]:
    """Return the libraries in a directory that programs link to."""
    names = subprocess.check_output(("llvm-readobj", "--needed-libs", *programs), text=True).split()
    return [file for file in sorted(directory.glob("lib*.so.*")) if file.name in names]
