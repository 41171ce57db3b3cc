"""The settings of an agent that uses neither this host's directories nor its Docker daemon."""

from pathlib import Path

from adapters.shared.options.settings import Settings, parse
from tests.unit.core.playbook import ME


def host_settings(directory: Path, *args: str) -> Settings:
    """Return the settings for these options, with `directory` as both the runtime and the data directory."""
    env = {"WEAVE_RUNTIME_DIR": str(directory), "WEAVE_DATA_DIR": str(directory)}
    return parse((f"--name={ME}", "--docker-api=", *args), env)
