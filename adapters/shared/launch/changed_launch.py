"""Applies the arguments of `weave set` to a saved launch. All functions are pure."""

import os
from collections.abc import Sequence
from typing import NamedTuple

from adapters.shared.command_line import Failure
from adapters.shared.launch.arguments import DATA_DIR, RESUME, VARIABLES, in_effect
from adapters.shared.launch.dropped_options import NEED_A_LAUNCH, relaunch_command
from adapters.shared.options.go_flags import Argument, LaunchArguments, closest, name_of, words_of
from adapters.shared.options.settings import known_options, launch_arguments, value_options
from adapters.shared.saved_config import Launch

UNSET = "--unset"
PATHS = ("FILE", "DIR", "PATH")
"""The placeholders of the options whose value is a path."""
DETECTED = {"--proxy": ("--proxy",), "--plugin": ("--plugin",), "--docker-api": ("--proxy", "--plugin")}
"""The detected options that no longer hold once an option has changed."""
NOT_SETTINGS = {
    RESUME: "'weave set' always resumes",
    **dict.fromkeys(("--secure", "--join", "--password", "--old-password"), "use 'weave set-password'"),
    **dict.fromkeys(("--kubernetes", "--node"), "a Kubernetes node takes its options from the manifest"),
}


class Change(NamedTuple):
    """What `weave set` was asked to do."""

    options: list[Argument]
    """The options to set."""
    unset: list[str]
    """The names of the options to reset to their defaults."""

    @property
    def names(self) -> list[str]:
        """All options that are set or reset."""
        return [*(option.name for option in self.options), *self.unset]


def parse_change(args: Sequence[str], directory: str) -> Change:
    """Parse the arguments of `weave set`, whose paths are relative to `directory`. Raises: Failure."""
    arguments = LaunchArguments.parse(args, (*value_options(), UNSET))
    if "" in arguments.values(UNSET):
        raise Failure(f"weave set: {UNSET} requires the name of an option, as in {UNSET} mtu")
    unset = [name_of(name) for names in arguments.values(UNSET) for name in names.split(",")]
    options, known = arguments.without(UNSET).options, known_options()
    for name in (*(option.name for option in options), *unset):
        if name in NOT_SETTINGS:
            raise Failure(f"weave set: {name} cannot be changed here; {NOT_SETTINGS[name]}")
        if name not in known:
            similar = closest(name, (*known, UNSET))
            hint = f"did you mean {similar}?" if similar else "see 'weave launch --help --all'"
            raise Failure(f"weave set: there is no option {name}; {hint}")
    if arguments.peers:
        raise Failure("weave set: only options can be set; change the peers with 'weave connect' and 'weave forget'")
    unset += (option.name for option in options if option.is_off)
    options = [_absolute(option, directory) if known[option.name] in PATHS else option for option in options]
    options = [option for option in options if not option.is_off]
    if both := [option.name for option in options if option.name in unset]:
        raise Failure(f"weave set: {both[0]} is both set and unset")
    return Change(options, unset)


def changed_launch(launch: Launch, change: Change, data: str) -> Launch:
    """Return a launch with a change. `data` is its data directory. Raises: Failure if that needs a new launch."""
    outdated = [detected for name in change.names for detected in DETECTED.get(name, ())]
    old = launch_arguments(launch.words)
    changed = launch._replace(
        words=[*words_of(old.without(*change.names).options), *words_of(change.options), *old.peers],
        found=launch_arguments(launch.found).without(*outdated).words,
        variables={name: value for name, value in launch.variables.items() if VARIABLES.get(name) not in change.names},
    )
    before, after = (in_effect(each.words, each.variables) for each in (launch, changed))
    for name in NEED_A_LAUNCH:
        if _values(before, name) != _values(after, name):
            text = f"weave set: changing {name} needs a new launch, which keeps the peers and the key. Run:"
            state = f"\nTo keep the host's state, copy the contents of {data} to the new directory after the stop."
            raise Failure(f"{text}\n  {relaunch_command(after)}{state if name == DATA_DIR else ''}")
    return changed


def _values(options: Sequence[Argument], name: str) -> list[str]:
    return [option.value for option in options if option.name == name][-1:]


def _absolute(option: Argument, directory: str) -> Argument:
    """Return an option with an absolute path, because the agent runs in the working directory of its launch."""
    if not option.value or os.path.isabs(option.value):
        return option
    return option._replace(words=(f"{option.name}={os.path.normpath(os.path.join(directory, option.value))}",))
