"""Checks the source tree against the import and determinism rules in `house_rules.py`, and tests those rules."""

from pathlib import Path

import pytest

from tests.arch.house_rules import FEATURE_PROBES, PACKAGES, PURE, problems_of

ROOT = Path(__file__).parents[2]
FILES = sorted(
    path.relative_to(ROOT).as_posix() for package in (*PACKAGES, "tests") for path in (ROOT / package).rglob("*.py")
)


def test_every_top_level_package_is_among_the_checked_files() -> None:
    for package in PACKAGES:
        assert f"{package}/__init__.py" in FILES


def test_source_tree_follows_the_import_and_determinism_rules() -> None:
    problems = [problem for path in FILES for problem in problems_of(path, (ROOT / path).read_text("utf-8"))]
    assert problems == []


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("crdt/x.py", "import core.types"),
        ("crdt/x.py", "import msgpack"),
        ("core/x.py", "import sortedcontainers"),
        ("core/x.py", "from datapath import links"),
        ("core/x.py", "from sim.world.kernel import FakeKernel"),
        ("core/x.py", "from .types import Cidr"),
        ("core/x.py", "from __future__ import annotations"),
        ("core/x.py", "if TYPE_CHECKING:\n    import msgpack"),
        ("core/x.py", "def f():\n    import msgpack"),
        ("datapath/x.py", "from adapters import agent"),
        ("datapath/x.py", "from crdt.store import Store"),
        ("datapath/x.py", "import aiohttp"),
        ("core/x.py", "import pyroute2"),
        ("adapters/x.py", "import datapath.devices.bridge_and_vxlan"),
        ("adapters/agent/mesh/agent.py", "import datapath.devices.bridge_and_vxlan"),
        ("adapters/command/x.py", "from adapters.agent.loop import Loop"),
        ("adapters/command/x.py", "lazy from adapters import agent"),
        ("adapters/agent/main.py", "from datapath.driver import Driver"),
        ("adapters/agent/wiring/host.py", "from adapters.docker_proxy.rewrite_create import rewrite"),
        ("adapters/shared/x.py", "import adapters.command.common"),
        ("adapters/command/launch/start.py", "from adapters.tools.compose import host_directory"),
        ("adapters/command/lifecycle.py", "lazy from adapters import tools"),
        ("adapters/command/cli.py", "import adapters.tools.lab.command"),
        ("adapters/command/tool_hooks.py", "from adapters.tools.compose import host_directory"),
        ("adapters/agent/x.py", "from adapters.tools.migration import state"),
        ("adapters/shared/x.py", "from adapters.tools.compose import files"),
        ("adapters/tools/lab/x.py", "from adapters.agent.loop import Loop"),
        ("adapters/command/common.py", "lazy import sim.cli"),
        ("adapters/x.py", "import pyroute2"),
        ("adapters/x.py", "lazy import sim.world.world"),
        ("adapters/command/cli.py", "import sim.world.world"),
        ("sim/x.py", "from adapters.agent.loop import Loop"),
        ("sim/x.py", "import datapath"),
        ("sim/x.py", "lazy import distributed"),
        ("sim/explore/dask_cluster.py", "import distributed"),
        ("core/x.py", "lazy import distributed"),
        ("bench/x.py", "from tests import helpers"),
        ("adapters/x.py", "import requests"),
        ("core/views/policy_report/x.py", "from core.policy.explain import Port, policy_verdict"),
        ("core/views/policy_report/x.py", "from core.policy import explain"),
        ("core/views/why/dependencies.py", "from core.policy.explain import own_verdict"),
        ("core/views/why/dependencies.py", "from core.views.paths.obstacles import first_obstacle"),
        ("core/views/why/connection.py", "import core.views.paths.host_ports"),
    ],
)
def test_import_that_violates_the_layering_is_reported(path: str, source: str) -> None:
    assert problems_of(path, source)


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("crdt/x.py", "import heapq\nfrom sortedcontainers import SortedDict\nfrom crdt.fact import Fact"),
        ("core/x.py", "import msgpack\nfrom crdt.fact import Fact\nfrom core.types import Cidr"),
        ("datapath/x.py", "import os\nimport msgpack\nfrom core.types import Cidr"),
        ("adapters/agent/wiring/host.py", "import asyncio\nfrom datapath.driver import Driver"),
        ("adapters/agent/x.py", "from adapters.agent import main\nfrom adapters.shared.log import Log"),
        (
            "adapters/command/cli.py",
            "import argparse\nlazy import sim.command\nlazy import adapters.tools.lab.command",
        ),
        ("adapters/tools/lab/command.py", "import subprocess\nfrom adapters.tools.lab.file import Lab"),
        ("adapters/tools/compose/x.py", "from adapters.command.arguments import Arguments"),
        ("adapters/command/tool_hooks.py", "lazy from adapters.tools.compose import host_directory"),
        ("sim/x.py", "import random\nfrom core.types import Cidr\nrandom.Random(1).random()"),
        ("sim/explore/dask_cluster.py", "lazy from distributed import Client"),
        ("tests/x.py", "import hypothesis, sim, datapath, adapters"),
        ("bench/x.py", "import adapters.tools.lab.command, sim.world.world, time"),
    ],
)
def test_import_that_follows_the_layering_is_accepted(path: str, source: str) -> None:
    assert problems_of(path, source) == []


@pytest.mark.parametrize("package", PURE)
@pytest.mark.parametrize(
    "source",
    [
        "import time",
        "from datetime import datetime",
        "import os",
        "from os import urandom",
        "import socket",
        "import asyncio",
        "import threading",
        "import logging",
        "import uuid",
        "import secrets",
        "import subprocess",
        "lazy import time",
        "import random\nrandom.random()",
        "import random\nx = random.choice",
        "import random\nrandom.Random()",
        "import random as r",
        "from random import Random",
        "hash('a')",
        "open('a')",
        "sorted(items, key=lambda item: id(item))",
    ],
)
def test_io_clocks_and_randomness_are_reported_in_pure_packages(package: str, source: str) -> None:
    assert problems_of(f"{package}/x.py", source)
    assert "banned" not in " ".join(problems_of("adapters/x.py", source)), "the ban applies only to the pure packages"


@pytest.mark.parametrize(
    "source",
    [
        "for x in {1, 2}: pass",
        "for x in set(a): pass",
        "for x in frozenset(a): pass",
        "[x for x in {y for y in a}]",
        "{x: 1 for x in set(a)}",
        "for x in set(a) - set(b): pass",
        "for x in a.keys() & b.keys(): pass",
        "for x in a.union(b): pass",
        "list({1, 2})",
        "tuple(set(a))",
        "', '.join({a, b})",
        "next(iter(set(a)))",
        "for i, x in enumerate(set(a)): pass",
        "f(*{1, 2})",
        "x = set(a)\nfor y in x: pass",
        "def f(x: set[int]):\n    return [y for y in x]",
        "x: frozenset[int] = g()\nlist(x)",
        "x = {1}\nx.pop()",
        "class A:\n  def __init__(self):\n    self.x: set[int] = set()\n  def f(self):\n    for y in self.x: pass",
        "for x in (set(a) if a else b): pass",
        "any(y for y in a for y in b if list({1}))",
    ],
)
def test_code_that_depends_on_set_iteration_order_is_reported(source: str) -> None:
    assert problems_of("core/x.py", source)


@pytest.mark.parametrize(
    "source",
    [
        "for x in sorted({1, 2}): pass",
        "x = {1}\nlen(x), 3 in x, max(x), any(y > 1 for y in x)",
        "for x in [1, 2]: pass",
        "def f():\n    x = set()\ndef g(x: list[int]):\n    for y in x: pass",
        "for x in range(5 - 3): pass",
        "import random\ndef f(entropy: random.Random): return entropy.random()",
        "x = frozenset({1})\ny = x | {2}",
    ],
)
def test_code_that_does_not_depend_on_set_order_is_accepted(source: str) -> None:
    assert problems_of("core/x.py", source) == []


def test_an_entry_point_imports_only_the_standard_library_eagerly() -> None:
    path = "adapters/command/cli.py"
    assert problems_of(path, "import argparse, json, socket") == []
    assert problems_of(path, "lazy import aiohttp") == []
    for source in ("import aiohttp", "from adapters.command import client", "try:\n    import msgpack\nfinally: pass"):
        assert problems_of(path, source)


@pytest.mark.parametrize(
    "source", ["from tests.unit.test_y import Host", "from tests.unit import test_y", "import tests.unit.test_y"]
)
def test_import_of_a_test_file_is_reported(source: str) -> None:
    assert problems_of("tests/unit/test_x.py", source)
    assert problems_of("tests/unit/test_x.py", source.replace("test_y", "helpers")) == []


@pytest.mark.parametrize("source", ["from datapath.checks import kernel_features", "import tests.support.labs"])
def test_feature_probes_import_nothing_from_the_project(source: str) -> None:
    assert FEATURE_PROBES in FILES
    assert problems_of(FEATURE_PROBES, source)


def test_violation_message_includes_the_file_and_line() -> None:
    assert problems_of("core/x.py", "\nimport time") == ["core/x.py:2: time is banned here: it reaches outside"]
