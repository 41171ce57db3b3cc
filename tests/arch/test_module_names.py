"""Lists the modules that are run by name. Neither an import nor the type checker notices when one of them moves."""

from pathlib import Path

from adapters.command.cli import main
from adapters.tools.compose.transfer.ssh import RECEIVER

ROOT = Path(__file__).parents[2]
INSTALLED_PACKAGES = ("adapters", "core", "crdt", "datapath", "sim")
MAIN_GUARD = '\nif __name__ == "__main__":\n'
HELPER = "a running agent restarts its helper by name, also after the package was upgraded"
HELPER_WITH_PORTS = f"{HELPER}; the doctor recognises an older one by its command line"
PERMANENT = {
    "adapters.command.cli": "every installed `weave` script imports it, also a script that an older version wrote",
    "adapters.agent": "a command of an older version starts it, if the package is upgraded while the command runs",
    "adapters.discovery": HELPER,
    "adapters.docker_plugin": HELPER,
    "adapters.dns_server": HELPER_WITH_PORTS,
    "adapters.docker_proxy": HELPER_WITH_PORTS,
    "datapath.sleeve": HELPER_WITH_PORTS,
    "adapters.docker_plugin.managed_plugin": "the entrypoint in the configuration of Docker's managed plugin",
    "datapath.devices.checksum_offload": "a migration that is being reverted runs it",
    "datapath.migration.router_block": "the agent and the command run it during a migration",
    "sim": "developers run it",
    "sim.recording": "users run it to replay a recording",
}
"""Users, generated files or running processes of released versions know these names, so they must not change."""
MOVABLE = {
    "adapters.tools.compose.stranded_projects": "packaging/debian/prerm",
    "sim.explore.worker_process": "sim/explore/local_workers.py",
}
"""Only the given file of the same version names each of these."""
EMBEDDED = ("adapters.shared.upgrade_check",)
"""The Debian package's `preinst` carries a copy."""
STARTS_ITSELF = ("adapters.tools.lab.forward",)
"""These use `__name__`."""


def test_the_lists_name_exactly_the_modules_that_can_be_run() -> None:
    paths = [path for package in INSTALLED_PACKAGES for path in (ROOT / package).rglob("*.py")]
    runnable = [module_of(path) for path in paths if MAIN_GUARD in path.read_text("utf-8")]
    assert sorted(runnable) == sorted((*PERMANENT, *MOVABLE, *EMBEDDED, *STARTS_ITSELF))


def test_a_movable_module_is_run_by_its_current_name() -> None:
    for module, file in MOVABLE.items():
        assert module in (ROOT / file).read_text("utf-8")


def test_installed_scripts_find_the_commands_main_function() -> None:
    assert callable(main)


def test_a_transfer_starts_its_receiver_with_a_command_that_other_versions_have() -> None:
    assert RECEIVER == "weave compose-up --receive"


def module_of(path: Path) -> str:
    """Return the name that `python -m` takes for a file."""
    return ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__main__")
