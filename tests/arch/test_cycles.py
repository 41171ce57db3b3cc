"""Checks that there are no import cycles between modules, or between the subpackages of `core`, `datapath` and `sim`.

Lazy imports count too.
"""

import ast
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest

from tests.arch.house_rules import PACKAGES, Import, imports_of

pytestmark = pytest.mark.system
ROOT = Path(__file__).parents[2]


def test_there_are_no_import_cycles_between_modules() -> None:
    assert cycle_of(files_below(*PACKAGES), lambda module: module) == []


def test_there_are_no_import_cycles_between_core_subpackages() -> None:
    """Top-level modules are excluded, because every subpackage shares the events, effects and context."""
    directories = [f"core/{path.parent.name}" for path in (ROOT / "core").glob("*/__init__.py")]
    assert len(directories) > 5
    assert cycle_of(files_below(*directories), subpackage_of) == []


def test_there_are_no_import_cycles_between_simulator_subpackages() -> None:
    assert cycle_of(files_below("sim"), subpackage_of) == []


def test_there_are_no_import_cycles_between_datapath_subpackages() -> None:
    assert cycle_of(files_below("datapath"), subpackage_of) == []


def test_netlink_is_the_bottom_layer_of_the_datapath() -> None:
    modules = {item.module for text in files_below("datapath/netlink").values() for item in imports_of(ast.parse(text))}
    assert {".".join(module.split(".")[:2]) for module in modules if module.startswith("datapath")} == {
        "datapath.netlink"
    }


def test_cycle_detector_reports_a_cycle_between_subpackages() -> None:
    files = {
        "sim/world/a.py": "from sim.checks.b import X",
        "sim/checks/b.py": "from sim import run",
        "sim/run.py": "def f():\n    import sim.world.c",
        "sim/cli.py": "import sim.run",
    }
    assert cycle_of(files, subpackage_of) == ["checks", "run", "world", "checks"]
    assert cycle_of({**files, "sim/run.py": "import core.types"}, subpackage_of) == []
    within = {"sim/world/a.py": "from sim.world.b import X", "sim/world/b.py": "import sim.world.a"}
    assert cycle_of(within, subpackage_of) == []


def test_cycle_detector_reports_a_cycle_between_modules() -> None:
    files = {
        "adapters/a/x.py": "from adapters.a import y",
        "adapters/a/y.py": "if TYPE_CHECKING:\n    from adapters.b.z import Z",
        "adapters/b/z.py": "def f():\n    import adapters.a.x",
    }
    names = ["adapters.a.x", "adapters.a.y", "adapters.b.z", "adapters.a.x"]
    assert cycle_of(files, lambda module: module) == names
    assert cycle_of({**files, "adapters/b/z.py": "from adapters.a import other"}, lambda module: module) == []


def files_below(*directories: str) -> dict[str, str]:
    """Return the source of each Python file in these directories, keyed by path."""
    paths = [path for directory in directories for path in (ROOT / directory).rglob("*.py")]
    return {path.relative_to(ROOT).as_posix(): path.read_text("utf-8") for path in paths}


def subpackage_of(module: str) -> str:
    """Return the subpackage or module directly below the package: `world` for `sim.world.disk`."""
    return module.split(".")[1]


def cycle_of(files: Mapping[str, str], group_of: Callable[[str], str]) -> list[str]:
    """Return the groups of modules in a cycle, the first one again at its end; empty if there is none."""
    modules = {path.removesuffix(".py").removesuffix("/__init__").replace("/", "."): path for path in files}
    imported: dict[str, dict[str, None]] = {}
    for module, path in sorted(modules.items()):
        if "." not in module:
            # A top-level `__init__.py` re-exports the package's API, so it may import anything.
            continue
        package = module.split(".")[0]
        targets = [name for item in imports_of(ast.parse(files[path])) for name in _modules_of(item, modules)]
        groups = (group_of(name) for name in targets if name.startswith(f"{package}."))
        imported.setdefault(group_of(module), {}).update(dict.fromkeys(groups))

    searched: dict[str, None] = {}

    def search(stack: list[str]) -> list[str]:
        if stack[-1] in searched:
            return []
        for group in sorted(imported.get(stack[-1], ())):
            if group in stack[:-1]:
                return [*stack[stack.index(group) :], group]
            cycle = search([*stack, group]) if group != stack[-1] else []
            if cycle:
                return cycle
        searched[stack[-1]] = None
        return []

    return next((cycle for group in sorted(imported) if (cycle := search([group]))), [])


def _modules_of(item: Import, modules: Mapping[str, str]) -> Iterator[str]:
    """Yield the modules that an import loads."""
    yield item.module
    yield from (name for name in (f"{item.module}.{member}" for member in item.names) if name in modules)
