"""Finds the options and the data directory with which the agent was last launched, even if it is no longer running.

`describe` collects what `saved_config.py` stores about a launch: its arguments, environment and auto-detected options.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from adapters.shared import saved_config
from adapters.shared.agent_process import MARKER_VARIABLE, OPTIONS, last_options
from adapters.shared.command_line import Failure
from adapters.shared.etc_default_weave import ARGUMENTS, SECRETS
from adapters.shared.launch.arguments import DATA_DIR, RESUME
from adapters.shared.options.go_flags import Argument, LaunchArguments
from adapters.shared.options.settings import Settings, launch_arguments, parse, runtime_directory
from adapters.shared.options.values import SettingsError
from adapters.shared.saved_config import Encryption, Launch, SavedConfig
from core.defaults import DATA_DIRECTORY

SAVED_VARIABLES = (
    *("DOCKER_HOST", "ORIG_DOCKER_HOST", "DOCKER_BRIDGE", "DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"),
    *("DOCKERHUB_USER", "HOME"),
)
"""The variables that a launch reads, in addition to those that start with `WEAVE_`."""


def settings_of(args: Sequence[str], env: Mapping[str, str] | None = None) -> Settings:
    """Parse the options of an agent, by default in the environment of this process. Raises: Failure."""
    try:
        return parse(args, os.environ if env is None else env)
    except SettingsError as error:
        raise Failure(f"weave launch: {error}; see 'weave launch --help --all'") from error


def last_settings() -> Settings:
    """Return the settings of the agent that is running or ran last, even before a reboot. Raises: Failure."""
    args, data = last_options(runtime_directory(os.environ)), data_directory(os.environ)
    launch = saved_config.load(data).launch if saved_config.exists(data) else None
    variables = launch.variables if launch is not None else {}
    env = {name: value for name, value in variables.items() if name.startswith("WEAVE_")} | dict(os.environ)
    args = args or (launch.words if launch is not None else [])
    # The last value of an option counts, and a relative path would depend on the working directory of the launch.
    absolute = Argument(DATA_DIR, (f"{DATA_DIR}={data}",), takes_value=True)
    return settings_of(launch_arguments(args).with_last(absolute).words, env)


def data_directory(env: Mapping[str, str]) -> Path:
    """Return the data directory of the last launch."""
    default = Path(env.get("WEAVE_DATA_DIR") or DATA_DIRECTORY)
    recorded = default if env.get("WEAVE_RUNTIME_DIR") else saved_config.pointed_to(default)
    if recorded != default:
        return recorded
    return Path(launch_arguments(last_options(runtime_directory(env))).value(DATA_DIR) or default)


def last_data_directory(env: Mapping[str, str], *, otherwise: Path | None) -> Path:
    """Return the data directory that the last agent used, even if `WEAVE_DATA_DIR` now names another.

    An agent with its own runtime directory has nothing to do with the default one, so its first run gets `otherwise`.
    """
    if not env.get("WEAVE_RUNTIME_DIR"):
        return data_directory({})
    has_run = (runtime_directory(env) / OPTIONS).exists()
    return data_directory(env) if has_run or otherwise is None else otherwise


def record_data_directory(data: Path | None, env: Mapping[str, str]) -> None:
    """Let `data_directory` find the data of the host's own agent after a reboot; None to forget it. Raises: OSError."""
    if env.get("WEAVE_RUNTIME_DIR"):
        return
    if data is None:
        saved_config.forget_pointer(Path(DATA_DIRECTORY))
    else:
        saved_config.point_to(Path(DATA_DIRECTORY), data)


def is_recorded(data: Path, env: Mapping[str, str]) -> bool:
    """Return whether `record_data_directory` has recorded this directory, and it is not the default one."""
    default = Path(DATA_DIRECTORY)
    return not env.get("WEAVE_RUNTIME_DIR") and default != data == saved_config.pointed_to(default)


def with_recorded_encryption(config: SavedConfig, data: Path, env: Mapping[str, str]) -> SavedConfig:
    """Complete the configuration of the last agent with the recorded encryption, if its own file cannot be read."""
    is_default = not env.get("WEAVE_RUNTIME_DIR") and data == Path(DATA_DIRECTORY)
    if not is_default and not is_recorded(data, env):
        return config
    is_unknown = bool(saved_config.load(data).damage) if saved_config.exists(data) else not is_default
    recorded = saved_config.last_encryption(Path(DATA_DIRECTORY)) if is_unknown else Encryption.OPTIONAL
    is_stricter = recorded is Encryption.REQUIRED or (recorded is Encryption.EXPECTED and not config.expects_password)
    return replace(config, encryption=recorded) if is_stricter else config


def describe(settings: Settings, args: Sequence[str], env: Mapping[str, str]) -> Launch:
    """Return the record to save for a launch whose arguments and environment resulted in `settings`."""
    detected = ["--proxy=true"] if settings.proxy is not None else []
    detected += [arg for feature in settings.features for arg in feature.boot_args()]
    return Launch(
        words=launch_arguments(args).without(RESUME).words,
        found=detected,
        variables={name: value for name, value in env.items() if is_saved_variable(name)},
        folder=os.getcwd(),
        has_key=False,
        resume=settings.config.resume,
    )


def with_detected(detected: Sequence[str], args: LaunchArguments) -> LaunchArguments:
    """Prepend the options that a launch has detected to the arguments, except those that the arguments set."""
    return args.with_defaults(launch_arguments(detected).options)


def is_saved_variable(name: str) -> bool:
    """Return whether an environment variable is part of the saved configuration."""
    return (name.startswith("WEAVE_") or name in SAVED_VARIABLES) and name not in (*SECRETS, ARGUMENTS, MARKER_VARIABLE)


def unsaved_variables(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that are not part of the saved configuration."""
    return {name: value for name, value in env.items() if not is_saved_variable(name)}
