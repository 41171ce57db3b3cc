"""Names the launch options that decide how an agent is started, and finds the options in effect. All is pure."""

from collections.abc import Iterable, Mapping

from adapters.shared.options.go_flags import Argument, LaunchArguments
from adapters.shared.options.settings import launch_arguments, value_options

RESUME, CONTAINER, NO_RESTART, DATA_DIR = "--resume", "--container", "--no-restart", "--data-dir"
VARIABLES = {
    "WEAVE_PORT": "--port",
    "WEAVE_MTU": "--mtu",
    "WEAVE_NO_FASTDP": "--no-fastdp",
    "WEAVE_HTTP_ADDR": "--http-addr",
    "WEAVE_STATUS_ADDR": "--status-addr",
    "WEAVE_DATA_DIR": DATA_DIR,
    "WEAVE_RECORD": "--record",
    "DOCKER_BRIDGE": "--docker-bridge",
}
"""The environment variables that are equivalent to options."""
EMPTY_DISABLES = ("WEAVE_HTTP_ADDR", "WEAVE_STATUS_ADDR")
"""Any other of these variables has no effect if it is empty."""


def in_effect(words: Iterable[str], variables: Mapping[str, str]) -> list[Argument]:
    """Return the options that saved arguments and variables set. An argument overrides its variable."""
    arguments = launch_arguments(words)
    options = arguments.options
    for variable, name in VARIABLES.items():
        value = variables.get(variable)
        if not arguments.has(name) and (value or (value is not None and variable in EMPTY_DISABLES)):
            options += launch_arguments([f"{name}={value}" if name in value_options() else name]).options
    return [option for option in options if option.name != RESUME and not option.is_off]


def resuming(words: Iterable[str]) -> LaunchArguments:
    """Return the options among saved arguments, with `--resume` in place of the peers."""
    return LaunchArguments((*launch_arguments(words).without(RESUME).options, Argument(RESUME, (RESUME,))))
