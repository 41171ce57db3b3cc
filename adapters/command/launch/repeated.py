"""Tells the user of a repeated `weave launch` whether the running agent has its options, and how to apply the rest.

The launch itself changes nothing. Provisioning scripts repeat it, so a changed option would otherwise go unnoticed.
"""

import os
import shlex
from collections.abc import Iterator

from adapters.command.common import control_socket
from adapters.command.launch import running_agent
from adapters.command.launch.plan import Plan, with_defaults
from adapters.shared import agent_process, etc_default_weave
from adapters.shared.agent_client import AgentError
from adapters.shared.agent_queries import fetch_peers
from adapters.shared.command_line import Failure
from adapters.shared.last_launch import unsaved_variables, with_detected
from adapters.shared.launch.arguments import VARIABLES, in_effect
from adapters.shared.launch.changed_launch import UNSET
from adapters.shared.launch.dropped_options import NEED_A_LAUNCH
from adapters.shared.options.go_flags import Argument, words_of
from adapters.shared.options.settings import Settings, launch_arguments
from adapters.shared.password import fingerprints
from adapters.shared.peer_address import parse_target
from adapters.shared.saved_config import Launch

RUNNING = "weave is already running"
UNIT_WITHOUT_LAUNCH = Launch([], [], {}, "/", has_key=False, resume=False)
"""An agent that systemd has started with only the options of `/etc/default/weave`."""


def repeated_launch_text(plan: Plan) -> str:
    """Return whether a launch is in force, and otherwise each difference with its command."""
    try:
        differences = [*_other_options(plan), *_other_password(plan), *_other_peers(plan)]
    except (AgentError, Failure, agent_process.LaunchError, ValueError) as error:
        return f"{RUNNING}, and this launch has changed nothing; its options could not be compared: {error}"
    if not differences:
        return f"{RUNNING} with these options."
    return "\n  ".join((f"{RUNNING}, but not with these options, and this launch has changed nothing:", *differences))


def _other_options(plan: Plan) -> Iterator[str]:
    """Raises: Failure, LaunchError."""
    runtime = plan.settings.runtime
    saved = running_agent.current_config(runtime, plan.previous.directory, agent_process.running_pid(runtime))
    running = saved.launch or UNIT_WITHOUT_LAUNCH
    wanted = in_effect(plan.launch.words, plan.launch.variables)
    actual = in_effect(running.words, running.variables)
    names = dict.fromkeys(option.name for option in (*wanted, *actual))
    spelled_otherwise = [name for name in names if _values(wanted, name) != _values(actual, name)]
    differing = [name for name in spelled_otherwise if _has_effect(plan, running, name, wanted)]
    if not differing:
        return
    changed = [option for option in wanted if option.name in differing]
    unset = [word for name in differing if not _values(wanted, name) for word in (UNSET, name.lstrip("-"))]
    # For an option that needs a new launch, `weave set` prints the steps.
    command = shlex.join(("weave", "set", *words_of(changed), *unset))
    yield f"it differs in {', '.join(differing)}; to apply that, run: {command}"


def _values(options: list[Argument], name: str) -> list[str]:
    return [option.value if option.takes_value else "" for option in options if option.name == name]


def _has_effect(plan: Plan, running: Launch, name: str, wanted: list[Argument]) -> bool:
    """Return whether one option changes the agent's settings. One that spells out its default does not."""
    if name in NEED_A_LAUNCH:
        return True
    changed = running._replace(
        words=[*words_of(it for it in wanted if it.name == name), *launch_arguments(running.words).without(name).words],
        variables={variable: value for variable, value in running.variables.items() if VARIABLES.get(variable) != name},
    )
    try:
        return _settings_of(plan, changed) != _settings_of(plan, running)
    except Failure:
        # It is valid only together with another option that differs.
        return True


def _settings_of(plan: Plan, launch: Launch) -> Settings:
    """Raises: Failure."""
    defaults = etc_default_weave.read() if plan.uses_unit else etc_default_weave.Defaults()
    words = with_detected(launch.found, launch_arguments(launch.words)).words
    return with_defaults(defaults, words, {**unsaved_variables(os.environ), **launch.variables})


def _other_password(plan: Plan) -> Iterator[str]:
    """Raises: AgentError."""
    if plan.key is not None and fingerprints(plan.key) != running_agent.key_fingerprints():
        yield "it does not have this password; to change the password, use 'weave set-password'"


def _other_peers(plan: Plan) -> Iterator[str]:
    """Raises: AgentError, ValueError."""
    wanted = plan.arguments.peers
    targets = fetch_peers(control_socket(), timeout_s=running_agent.TIMEOUT_S)["Router"]["Targets"] if wanted else ()
    # The default port may be spelled out in only one of the lists.
    port = plan.settings.config.port
    known = {parse_target(target, port) for target in targets or ()}
    if missing := [peer for peer in wanted if parse_target(peer, port) not in known]:
        yield f"it lacks some peers; to add them, run: weave connect {shlex.join(missing)}"
