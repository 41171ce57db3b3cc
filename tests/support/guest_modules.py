"""Loads kernel modules and their dependencies in the guest, without kmod: `guest_modules.py DIRECTORY NAME...`.

A name that ends in `?` is optional: a failure to load it only prints a message. Dependencies are read from the modules
themselves, so an unpacked kernel package is sufficient.
"""

import ctypes
import lzma
import os
import sys

INIT_MODULE = 175
"""The system call number on x86-64, the only architecture that these guests run on."""
EEXIST = 17

libc = ctypes.CDLL(None, use_errno=True)


def paths_in(directory: str) -> dict[str, str]:
    paths = {}
    for parent, _, files in os.walk(directory):
        for file in files:
            name, dot, _ = file.partition(".ko")
            if dot:
                paths[name.replace("-", "_")] = os.path.join(parent, file)
    return paths


def load(paths: dict[str, str], name: str, loaded: dict[str, bool]) -> None:
    if name in loaded or name not in paths:
        # A name without a module file is assumed to be built in. If it is not, the test fails later.
        return
    loaded[name] = True
    with open(paths[name], "rb") as file:
        data = file.read()
    if paths[name].endswith(".xz"):
        data = lzma.decompress(data)
    dependencies = data.partition(b"\0depends=")[2].partition(b"\0")[0].decode()
    for other in filter(None, dependencies.split(",")):
        load(paths, other.replace("-", "_"), loaded)
    if libc.syscall(INIT_MODULE, data, len(data), b"") != 0 and ctypes.get_errno() != EEXIST:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def main() -> None:
    paths, loaded = paths_in(sys.argv[1]), {}
    for arg in sys.argv[2:]:
        try:
            load(paths, arg.rstrip("?").replace("-", "_"), loaded)
        except OSError as error:
            if not arg.endswith("?"):
                raise
            print(f"goes on without {error.strerror}", flush=True)


if __name__ == "__main__":
    main()
