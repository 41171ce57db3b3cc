"""The entry points of the commands that start, stop and replace the agent, and of `weave token` and `invite`.

Each function takes the command's arguments, prints its own output, and returns the exit status.
"""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from adapters.command.arguments import Arguments
from adapters.command.common import (
    control_socket,
    request_best_effort,
    request_or_fail,
    runtime_directory,
)
from adapters.shared import agent_process, systemd_unit
from adapters.shared.agent_client import AgentError, query
from adapters.shared.command_line import (
    AGENT,
    COMMAND,
    Failure,
    exec_program,
    is_terminal,
    print_stderr,
    show,
    warn,
)
from adapters.shared.container_ids import DOCKER_ID
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.last_launch import data_directory, last_settings, settings_of
from core.defaults import PROXY_SOCKET, SHORT_ID_SIZE
lazy from adapters.command import docker_env, docker_release, reset_preview, tool_hooks
lazy from adapters.command.docker_queries import containers_by_network
lazy from adapters.command.help import framed
lazy from adapters.command.launch import container, join_commands, running_agent, start, systemd
lazy from adapters.command.launch.exclusive import exclusive
lazy from adapters.command.launch.set_options import set_options as change_options
lazy from adapters.command.launch.set_password import set_password as change_password
lazy from adapters.command.launch.token import JOINED, expanded, take_invitation
lazy from adapters.command.launch.upgrade import upgrade as upgrade_agent
lazy from adapters.command.reset_open_ports import open_ports_refusal
lazy from adapters.command.reset_warnings import reset_warnings
lazy from adapters.shared import password
lazy from adapters.shared.options.docker_plugin import PluginOptions
lazy from adapters.shared.options.kubernetes import with_environment
lazy from adapters.shared.options.settings import help_text, short_help_text
lazy from adapters.shared.saved_config import SavedConfig

PROXY_IN_USE = """\
WARNING: It appears that your environment is configured to use the Weave Docker API proxy.
Stopping it will break this and subsequent docker invocations. To restore your
environment, run:

  eval $(weave env --restore)"""
"""Source: Weave Net."""
PROXY_ENDS = """\
The Docker API proxy stops too. To keep using Docker in a shell in which you ran 'eval $(weave env)', run:

  eval $(weave env --restore)"""
TRAFFIC_STOPS = "container traffic to other hosts stops {}, and DNS stops now; 'weave launch --resume' restores both"
WARNING_TIMEOUT_S = 2.0
STILL_ATTACHED = """\
WARNING: the following containers are still attached to network "{}":
  {}
Docker operations involving those containers may pause or fail
while Weave is not running"""
"""Source: Weave Net."""


def launch(args: list[str]) -> int:
    """Start an agent that keeps running after this command has exited. Raises: Failure."""
    if _is_help(args):
        return _show_options("launch", args)
    password, args = _password("launch", with_environment(args, os.environ))
    invitation, args = take_invitation(args)
    with _replacing_agent():
        return start.launch(args, password, invitation)


def agent(args: list[str]) -> int:
    """Run the agent in the foreground, replacing this process. Raises: Failure."""
    if _is_help(args):
        return _show_options("agent", args)
    if not {password.FD_OPTION, password.KEY_FILE_OPTION} & set(args):
        # If there is a password, the agent gets it in a pipe.
        args = _without_password(AGENT, "agent", with_environment(args, os.environ))
    return exec_program(AGENT, ("agent", *args))


def stop(args: list[str]) -> int:
    """Stop the agent and its helper processes."""
    Arguments("stop", args).expect()
    runtime = runtime_directory()
    _warn_of_attached(agent_process.last_options(runtime))
    _remind_of_shells()
    _warn_of_interruption()
    is_saved = _save_configuration(runtime)
    if not container.end(runtime):
        pid = agent_process.running_pid(runtime)
        if pid is None:
            print("Weave is not running (ignore on Kubernetes).", file=sys.stderr)
        else:
            if not is_terminal() and docker_env.is_in_use(control_socket(), os.environ):
                print(PROXY_IN_USE, file=sys.stderr)
            request_best_effort("POST", "/stop")
            agent_process.end(pid)
            agent_process.remove_pid(runtime)
        systemd.leave(os.environ, keep_launch=not is_saved)
    return exec_program(AGENT, ("stop",))


def reset(args: list[str]) -> int:
    """Stop the agent, and remove all of weave's state from this host. Raises: Failure."""
    parsed = Arguments("reset", args)
    parsed.expect()
    is_forced = parsed.has("--force")
    runtime = runtime_directory()
    pid = agent_process.running_pid(runtime)
    settings = last_settings()
    if pid is None and running_agent.is_weave_net_running(settings.config.port):
        text = "Weave Net is running on this host, and a reset would disconnect its containers"
        raise Failure(f"{text}; migrate it with 'weave import'")
    has_journal = (settings.data / JOURNAL_FILE).exists()
    if pid is None and has_journal and not is_forced:
        text = "ERROR: weave is not running; unable to remove from cluster.\n"
        raise Failure(
            f"{text}Re-launch weave before reset or use --force to override. That disconnects this host's containers "
            "and deletes its state, without telling the other hosts."
        )
    refusal = "" if pid is None or is_forced else open_ports_refusal(settings)
    if parsed.has("--dry-run"):
        reset_preview.show_dry_run(settings, is_running=pid is not None, is_forced=is_forced, refusal=refusal)
        return 0
    if refusal:
        raise Failure(f"weave reset: nothing was changed, because {refusal}")
    is_previewed = is_terminal() and reset_preview.show_before_change(settings, is_running=pid is not None)
    _remind_of_shells()
    warnings = "" if pid is None or is_previewed else reset_warnings()
    if pid is not None and not is_forced:
        request_or_fail("DELETE", "/peer")
    print_stderr(warnings)
    try:
        tool_hooks.before_reset()
        if pid is None:
            _warn_of_attached(agent_process.last_options(runtime))
        elif (plugin := settings.of(PluginOptions)) is not None:
            docker_release.release_networks(plugin)
        if not container.end(runtime) and pid is not None:
            request_best_effort("POST", "/stop")
            agent_process.end(pid)
        systemd.leave(os.environ)
    except Failure, KeyboardInterrupt:
        warn("this host is only partly reset; complete that with 'weave reset --force', which deletes its state")
        raise
    return exec_program(AGENT, ("reset",))


def upgrade(args: list[str]) -> int:
    """Replace the agent with the installed version. Raises: Failure."""
    password, args = _password("upgrade", args)
    parsed = Arguments("upgrade", args)
    parsed.expect()
    with _replacing_agent():
        return upgrade_agent(
            runtime_directory(), password, force=parsed.has("--force"), is_dry_run=parsed.has("--dry-run")
        )


def set_options(args: list[str]) -> int:
    """Change some options of the agent, and keep the others. Raises: Failure."""
    password, args = _password("set", args)
    with _replacing_agent():
        return change_options(runtime_directory(), args, password)


def set_password(args: list[str]) -> int:
    """Replace the agent with one that has other passwords. Raises: Failure."""
    password, args = _password("set-password", args)
    invitation, args = take_invitation(args)
    Arguments("set-password", [arg for arg in args if arg != JOINED]).expect()
    with _replacing_agent():
        return change_password(runtime_directory(), password, is_token=JOINED in args, invitation=invitation)


def token(args: list[str]) -> int:
    """Print the command with which another host joins this one, or a token with a new password. Raises: Failure."""
    with _as_failure():
        show(join_commands.token_command(args))
    return 0


def invite(args: list[str]) -> int:
    """Print the command with which another host joins a locked network, or manage invitations. Raises: Failure."""
    password, args = _password("invite", args)
    with _as_failure():
        show(join_commands.invite_command(args, password))
    return 0


# Helpers.


@contextmanager
def _as_failure() -> Iterator[None]:
    try:
        yield
    except (agent_process.LaunchError, AgentError) as error:
        raise Failure(str(error)) from error


@contextmanager
def _replacing_agent() -> Iterator[None]:
    with exclusive(runtime_directory()), _as_failure():
        yield


def _save_configuration(runtime: Path) -> bool:
    """Complete the saved configuration with what only the running agent and the unit know; False if that fails."""
    if systemd_unit.is_inside():
        # The unit's launch file survives 'systemctl stop'.
        return True
    try:
        data = data_directory(os.environ)
        config = running_agent.current_config(runtime, data, agent_process.running_pid(runtime))
    except (Failure, agent_process.LaunchError) as error:
        warn(f"the saved configuration was not updated: {error}")
        return True
    return config == SavedConfig() or bool(config.damage) or running_agent.save(data, config)


def _warn_of_interruption() -> None:
    """Warn about the traffic between hosts that ends with the agent; in a script, only if it ends at once."""
    try:
        hosts = json.loads(query(control_socket(), "/hosts", timeout_s=WARNING_TIMEOUT_S))
    except AgentError, ValueError:
        # An agent that does not respond must still be stopped.
        return
    links = [host for host in hosts if host["Transport"]]
    if in_userspace := sum(host["Transport"] != "fastdp" for host in links):
        warn(TRAFFIC_STOPS.format(f"now on {in_userspace} of {len(links)} connections, which the sleeve carries"))
    elif links and is_terminal():
        warn(TRAFFIC_STOPS.format("in about a minute"))


def _remind_of_shells() -> None:
    """Warn at a terminal that the proxy stops, if it is used. Under sudo, only its containers show that."""
    if is_terminal() and ("ORIG_DOCKER_HOST" in os.environ or _has_proxied_containers()):
        print_stderr(PROXY_ENDS)


def _has_proxied_containers() -> bool:
    """Containers on the plugin's networks are attached under the IDs of their endpoints, not under their own."""
    try:
        attached = query(control_socket(), "/ps", timeout_s=WARNING_TIMEOUT_S)
    except AgentError:
        return False
    return (runtime_directory() / PROXY_SOCKET).exists() and any(map(DOCKER_ID.fullmatch, attached.split()))


def _warn_of_attached(options: list[str]) -> None:
    """Warn about containers on the plugin's networks, which Docker cannot manage without the plugin."""
    try:
        plugin = settings_of(options).of(PluginOptions)
    except Failure:
        return
    if plugin is None or not plugin.docker:
        return
    networks = containers_by_network(plugin.docker, [driver.name for driver in plugin.drivers])
    if networks and is_terminal():
        warn(f"without the agent, Docker may pause or fail to start and stop containers on {', '.join(networks)}")
        return
    for network, attached in networks.items():
        ids = " ".join(container_id[:SHORT_ID_SIZE] for container_id in attached)
        print_stderr(STILL_ATTACHED.format(network, ids))


def _password(verb: str, args: list[str]) -> tuple[str, list[str]]:
    """Return the password, empty for none, and the other arguments. Re-executes if `ps` could show the password."""
    if args[:1] != [password.FD_OPTION]:
        return "", _without_password(COMMAND, verb, args)
    try:
        password.protect_process()
        return password.from_pipe(int(args[1])), args[2:]
    except OSError as error:
        raise Failure(f"weave {verb}: {error}") from error


def _without_password(module: str, verb: str, args: list[str]) -> list[str]:
    """Return the arguments if there is no password; otherwise execute `module` with the password in a pipe."""
    # The unit's agent must still start with a faulty defaults file that it has run with so far. It raises an alarm.
    is_strict = verb != "agent" or not systemd_unit.is_inside()
    with_peer, mark = verb in ("launch", "agent"), verb in ("launch", "agent", "set-password")
    args = expanded(
        args, os.environ, with_peer=with_peer, is_strict=is_strict, mark=mark, with_options=verb == "launch", warn=warn
    )
    try:
        secret, args = password.split(args, os.environ)
        if secret:
            password.reexec_with_pipe(module, verb, args, secret)
    except (password.PasswordError, OSError) as error:
        raise Failure(f"weave {verb}: {error}") from error
    return args


def _is_help(args: list[str]) -> bool:
    return args[:1] in (["--help"], ["-h"]) or args in (["--all", "--help"], ["--all", "-h"])


def _show_options(verb: str, args: list[str]) -> int:
    print(framed(verb, help_text(verb) if "--all" in args else short_help_text(verb)), end="")
    return 0
