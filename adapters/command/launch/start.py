"""Implements `weave launch`, which starts the agent.

`plan.py` determines the agent's options and encryption key. This module then starts the agent as a background process,
a systemd unit or a Docker container.
"""

import os
import sys
from collections.abc import Mapping

from adapters.command import docker_queries, tool_hooks
from adapters.command.launch import container, daemon, docker_tls, running_agent, systemd, token
from adapters.command.launch.plan import Plan, check_defaults, plan_launch, save, unused_password_warning
from adapters.shared import agent_process, etc_default_weave, host_keys, systemd_unit
from adapters.shared.command_line import Failure, is_terminal, print_stderr, protect_files, show, warn
from adapters.shared.docker.client import DockerError
from adapters.shared.docker.shim_mount import NOEXEC_ADVICE, noexec_problem
from adapters.shared.join_token import Invitation
from adapters.shared.last_launch import settings_of
from adapters.shared.launch.arguments import CONTAINER, NO_RESTART
from adapters.shared.launch.dropped_options import dropped_warnings
from adapters.shared.link_addresses import public_peers
from adapters.shared.options.discovery import DiscoveryOptions
from adapters.shared.options.docker_access import warnings_of
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.go_flags import LaunchArguments
from adapters.shared.options.settings import Settings
from adapters.shared.password import warnings_about, without_passwords
from adapters.shared.peer_address import Lookup, start_lookups
from adapters.shared.peer_name import rename_warning
from core.wording.lists import abridged_set
lazy from adapters.command.launch.repeated import repeated_launch_text
lazy from adapters.command.launch.summary import greeting

NO_PLUGIN = """\
'docker run --net=weave' will not work: the network plugin needs Docker's Unix socket, and cannot use {}.
Add '-H unix:///var/run/docker.sock' to dockerd's options, or run 'weave set --plugin=false'."""
NO_UNIT = """\
This agent will not start again when the host boots, because the systemd unit is not installed. To change that, run

  {}
  weave stop
  weave launch --resume"""
LABELS_SHARED = """\
Container labels that begin with {} are shared with all hosts. To stop that, run 'weave set --unset share-labels'."""
NEEDS_PASSWORD = """\
without a password, this host connects only to private addresses, and not to {}.
For an encrypted network, run 'weave stop' on all hosts, 'weave launch --secure' on the first, and the printed command
on the others. Only if you control the network between the hosts, name it in 'weave set --trusted-subnets' on both."""
WEAVE_NET = "Weave Net is running on this host; migrate it with 'weave import'."


def launch(args: list[str], secret: str, invitation: Invitation | None = None) -> int:
    """Launch an agent with a result of `password.split`; return the exit status. Raises: Failure, LaunchError."""
    protect_files()
    plan = plan_launch(args, secret, os.environ)
    for warning in plan.warnings:
        warn(warning)
    is_starting = plan.unit is not None and plan.unit.is_starting
    if agent_process.running_pid(plan.settings.runtime) is not None or is_starting:
        started: int | str | None = systemd.restarted_pid(plan.args, os.environ, plan.key) if plan.uses_unit else None
    else:
        _save_invitation(plan, secret, invitation)
        started = _start(plan, secret)
    if started is None:
        print_stderr(repeated_launch_text(plan))
        if plan.prints_token and plan.previous.config.token:
            print_stderr("'weave token' prints the join line.")
        return agent_process.EXIT_RUNNING
    env = agent_environment(os.environ, is_unit=plan.uses_unit)
    args = agent_process.last_options(plan.settings.runtime)
    # The agent may have more options than these, from a drop-in file of the unit.
    settings = settings_of(args, env) if plan.uses_unit else plan.settings
    join_token = token.token_for(settings, plan.token_password) if plan.token_password else ""
    save(plan, join_token)
    if (plugin := settings.of(PluginOptions)) is not None:
        tool_hooks.prepare_for_plugin(plugin.docker)
    for warning in dropped_warnings(plan.previous.config.launch, plan.launch, args, env):
        warn(warning)
    if (discovery := settings.of(DiscoveryOptions)) is not None:
        print_stderr(LABELS_SHARED.format(" or ".join(f"'{prefix}'" for prefix in discovery.prefixes)))
    line = token.join_line(join_token, args, env) if plan.prints_token and join_token else ""
    if plan.prints_token and not line:
        warn("the host uses its saved key, but has no join token, because its password has changed")
    if is_terminal():
        show(greeting(settings, line))
    else:
        print(line or started)
    return 0


def _save_invitation(plan: Plan, secret: str, invitation: Invitation | None) -> None:
    """Save the invitation for the agent. A new launch with other credentials discards the last one. Raises: Failure."""
    try:
        if invitation is not None or ((secret or plan.prints_token) and not plan.settings.config.resume):
            host_keys.save_invitation(plan.settings.data, invitation)
    except OSError as error:
        raise Failure(f"cannot save the invitation in {plan.settings.data}: {error.strerror or error}") from error


def _start(plan: Plan, secret: str) -> int | str:
    """Start the agent; return the ID of its process or container. Raises: Failure, LaunchError."""
    settings = plan.settings
    if plan.uses_unit:
        check_defaults(etc_default_weave.read())
        warn(unused_password_warning(plan.key) if not secret else "")
    lookups = start_lookups(settings.config.targets)
    for warning in (*warnings_about(secret), rename_warning(plan.previous.directory, settings.config.peer)):
        warn(warning)
    try:
        docker_queries.check_client(os.environ)
        docker_tls.check_tls(settings.proxy)
        container.clear(settings.runtime)
        if plan.arguments.is_on(CONTAINER):
            args = plan.arguments.without(CONTAINER).words
            started: int | str = container.launch(settings, args, os.environ, plan.key)
        elif plan.uses_unit:
            started = systemd.launch(plan.launch, plan.key)
        else:
            started = daemon.launch(settings.runtime, plan.args, plan.key)
    except (agent_process.LaunchError, DockerError, OSError) as error:
        is_blocked = running_agent.is_weave_net_running(settings.config.port)
        raise Failure(f"{error}\n{WEAVE_NET}" if is_blocked else str(error)) from error
    if plan.unit is not None and plan.arguments.is_on(NO_RESTART, CONTAINER):
        # The unit would start a second agent at boot.
        systemd.leave(os.environ)
    elif plan.unit is not None and not plan.unit.file:
        print(NO_UNIT.format("\n  ".join(systemd_unit.install_commands())), file=sys.stderr)
    _warn_about_docker(settings, plan.arguments)
    _warn_about_peers(settings, lookups())
    return started


def _warn_about_peers(settings: Settings, lookups: Mapping[str, Lookup]) -> None:
    for peer, lookup in lookups.items():
        if lookup.error:
            text = f"cannot resolve peer {peer}: {lookup.error}; the agent keeps trying. If the name is wrong"
            warn(f"{text}: 'weave forget {peer}', then 'weave connect' with the right one")
    found = {peer: lookup.addresses for peer, lookup in lookups.items() if lookup.addresses}
    refused = [] if settings.config.is_node else public_peers(found, settings.config.trusted)
    # Only the agent knows whether systemd has passed it a password.
    if refused and not any(running_agent.key_fingerprints()):
        warn(NEEDS_PASSWORD.format(abridged_set(refused)))


def _warn_about_docker(settings: Settings, args: LaunchArguments) -> None:
    if settings.proxy is None:
        return
    if settings.of(PluginOptions) is None and not any(option.name.startswith("--plugin") for option in args.options):
        warn(NO_PLUGIN.format(settings.proxy.docker))
    for warning in warnings_of(settings.proxy):
        warn(warning)
    if problem := noexec_problem(settings.proxy):
        warn(f"{problem}; {NOEXEC_ADVICE}")


def agent_environment(variables: Mapping[str, str], *, is_unit: bool) -> dict[str, str]:
    """Return the variables that an agent gets, without passwords."""
    return without_passwords({**(etc_default_weave.read().variables if is_unit else {}), **variables})
