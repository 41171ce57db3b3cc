"""Tells the user which saved options and peers a launch does not keep, and how to get them back. All is pure."""

import shlex
from collections.abc import Mapping, Sequence

from adapters.shared.join_token import resembles_token
from adapters.shared.launch.arguments import CONTAINER, DATA_DIR, NO_RESTART, RESUME, in_effect
from adapters.shared.options.go_flags import Argument, words_of
from adapters.shared.options.settings import launch_arguments
from adapters.shared.saved_config import Launch

NEED_A_LAUNCH = (CONTAINER, NO_RESTART, DATA_DIR)
"""The options that `weave set` cannot change, because they determine who runs the agent, or where its state is."""


def dropped_warnings(
    previous: Launch | None, launch: Launch, unit_args: Sequence[str], unit_variables: Mapping[str, str]
) -> list[str]:
    """Return a warning about the options, and one about the peers, that only the previous launch had.

    Those that `/etc/default/weave` sets for the unit still apply.
    """
    if previous is None:
        return []
    kept = in_effect(launch.words, launch.variables)
    names = {option.name for option in (*kept, *in_effect(unit_args, unit_variables))}
    options = [option for option in in_effect(previous.words, previous.variables) if option.name not in names]
    options = [option for option in options if not any(map(resembles_token, option.words))]
    new_peers = (*launch_arguments(launch.words).peers, *launch_arguments(unit_args).peers)
    peers = [
        peer for peer in launch_arguments(previous.words).peers if peer not in new_peers and not resembles_token(peer)
    ]
    warnings = []
    if options:
        can_set = not any(option.name in NEED_A_LAUNCH for option in options)
        command = f"weave set {shlex.join(words_of(options))}" if can_set else relaunch_command([*kept, *options])
        dropped = ", ".join(shlex.join(option.words) for option in options)
        warnings.append(f"this launch drops the saved options {dropped}; to restore them, run: {command}")
    if peers:
        text = f"this launch drops the saved peers {', '.join(peers)}"
        warnings.append(f"{text}; to restore them, run: weave connect {shlex.join(peers)}")
    return warnings


def relaunch_command(options: Sequence[Argument]) -> str:
    """Return the commands that restart the agent with exactly these options, and with its peers and key."""
    # `--resume` alone would restore the saved options.
    return f"weave stop && {shlex.join(('weave', 'launch', RESUME, *(words_of(options) or [f'{NO_RESTART}=false'])))}"
