"""Keeps the unused parts of aiohttp and pyroute2 out of the agent, which saves 8 MiB.

The `__init__.py` of each imports the whole library, including an HTTP client, Wi-Fi and a database. All other imports
stay eager: PyNaCl breaks if its own are lazy, and an import in a running agent may find the files of another version.
"""

import importlib
import importlib.util
import sys


def omit_unused_parts() -> None:
    """Call this before anything imports either library, and before any thread starts."""
    _import_aiohttp_lazily()
    _skip_init_of_pyroute2()


def _import_aiohttp_lazily() -> None:
    """Treat the imports in `aiohttp/__init__.py`, and only those, as if they were marked `lazy`."""
    sys.set_lazy_imports_filter(lambda importer, _name, _fromlist: importer == "aiohttp")
    sys.set_lazy_imports("all")
    importlib.import_module("aiohttp")
    sys.set_lazy_imports("normal")
    sys.set_lazy_imports_filter(None)


def _skip_init_of_pyroute2() -> None:
    """Register an empty package, from which only submodules can be imported.

    Lazy imports would not help here, because `pyroute2/__init__.py` uses every name that it imports.
    """
    spec = importlib.util.find_spec("pyroute2")
    assert spec is not None, "pyroute2 is a dependency"
    sys.modules["pyroute2"] = importlib.util.module_from_spec(spec)
    # This gives the library's logger its null handler.
    importlib.import_module("pyroute2.config.log")
