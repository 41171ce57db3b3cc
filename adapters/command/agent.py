"""The commands `weave launch`, `agent`, `stop`, `reset` and `upgrade`: start, replace and end this host's agent.

Each function takes the words after the command, prints what there is to say, and returns the exit status.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from adapters.command.common import (
    UsageError,
    control_socket,
    expect_no_args,
    request_best_effort,
    request_or_fail,
    runtime_directory,
)
from adapters.shared import agent_process, systemd_unit
from adapters.shared.command_line import (
    AGENT,
    COMMAND,
    Failure,
    exec_program,
    is_terminal,
    tell,
    warn,
)
from adapters.shared.launch_options import data_directory, last_settings, settings_of

PROXY_IN_USE = """\
WARNING: It appears that your environment is configured to use the Weave Docker API proxy.
Stopping it will break this and subsequent docker invocations. To restore your
environment, run:

  eval $(weave env --restore)"""
"""Source: Weave Net."""
PROXY_ENDS = """\
The Docker API proxy stops too. To keep using Docker in a shell in which you ran 'eval $(weave env)', run:

  eval $(weave env --restore)"""
STILL_ATTACHED = """\
WARNING: the following containers are still attached to network "weave":
  {}
Docker operations involving those containers may pause or fail
while Weave is not running"""
"""Source: Weave Net."""


def launch(words: list[str]) -> int:
    """Start an agent that keeps running after this command has exited. Raises: Failure."""
    if words[:1] in (["--help"], ["-h"]):
        return _show_options("launch")
    from adapters.command.launch import start
    from adapters.shared.options.kubernetes import with_environment

    password, words = _password("launch", with_environment(words, os.environ))
    with _as_failure():
        return start.launch(words, password)


def agent(words: list[str]) -> int:
    """Become the agent. Raises: Failure."""
    if words[:1] in (["--help"], ["-h"]):
        return _show_options("agent")
    from adapters.shared import password
    from adapters.shared.options.kubernetes import with_environment

    if not {password.FD_OPTION, password.KEY_FILE_OPTION} & set(words):
        # If there is a password, the agent gets it in a pipe.
        words = _without_password(AGENT, "agent", with_environment(words, os.environ))
    return exec_program(AGENT, ("agent", *words))


def stop(words: list[str]) -> int:
    """End the agent, and all that would wait for another one."""
    from adapters.command.launch import container, systemd

    expect_no_args(words)
    runtime = runtime_directory()
    _warn_of_attached(agent_process.last_options(runtime))
    _remind_of_shells()
    is_saved = _save_configuration(runtime)
    if not container.end(runtime):
        pid = agent_process.running_pid(runtime)
        if pid is None:
            print("Weave is not running (ignore on Kubernetes).", file=sys.stderr)
        else:
            from adapters.command import docker_env

            if not is_terminal() and docker_env.is_in_use(control_socket(), os.environ):
                print(PROXY_IN_USE, file=sys.stderr)
            request_best_effort("POST", "/stop")
            agent_process.end(pid)
            agent_process.remove_pid(runtime)
        systemd.leave(os.environ, keep_launch=not is_saved)
    return exec_program(AGENT, ("stop",))


def reset(words: list[str]) -> int:
    """End the agent, and remove all that there is of weave on this host. Raises: Failure."""
    from adapters.command.launch import container, running, systemd

    if words not in ([], ["--force"]):
        raise UsageError
    runtime = runtime_directory()
    pid = agent_process.running_pid(runtime)
    settings = last_settings()
    if pid is None and running.is_weave_net_running(settings.config.port):
        text = "Weave Net is running on this host, and a reset would disconnect its containers"
        raise Failure(f"{text}; migrate it with 'weave import'")
    has_journal = any(settings.data.glob("journal.db"))
    if pid is None and has_journal and not words:
        text = "ERROR: weave is not running; unable to remove from cluster.\n"
        raise Failure(text + "Re-launch weave before reset or use --force to override.")
    if pid is not None and not words:
        request_or_fail("DELETE", "/peer")
    _remind_of_shells()
    if not container.end(runtime) and pid is not None:
        request_best_effort("POST", "/stop")
        agent_process.end(pid)
    systemd.leave(os.environ)
    return exec_program(AGENT, ("reset",))


def upgrade(words: list[str]) -> int:
    """Replace the agent with the installed version. Raises: Failure."""
    from adapters.command.launch import upgrade

    password, words = _password("upgrade", words)
    if words not in ([], ["--force"]):
        raise UsageError
    with _as_failure():
        return upgrade.upgrade(runtime_directory(), password, force=bool(words))


def set_password(words: list[str]) -> int:
    """Replace the agent with one that has other passwords. Raises: Failure."""
    from adapters.command.launch.set_password import set_password
    from adapters.command.launch.token import JOINED

    password, words = _password("set-password", words)
    expect_no_args([word for word in words if word != JOINED])
    with _as_failure():
        return set_password(runtime_directory(), password, is_token=JOINED in words)


def token(words: list[str]) -> int:
    """Print the command with which another host joins this one, optionally at a given address. Raises: Failure."""
    from adapters.command.launch.start import saved_join_line

    if words[1:] or any(word.startswith("-") for word in words):
        raise UsageError
    with _as_failure():
        print(saved_join_line("".join(words)))
    return 0


# Helpers.


@contextmanager
def _as_failure() -> Iterator[None]:
    from adapters.shared.agent_client import AgentError

    try:
        yield
    except (agent_process.LaunchError, AgentError) as error:
        raise Failure(str(error)) from error


def _save_configuration(runtime: Path) -> bool:
    """Complete the saved configuration with what only the running agent and the unit know; False if that fails."""
    from adapters.command.launch import running
    from adapters.shared.saved_config import SavedConfig

    if systemd_unit.is_inside():
        # The unit's launch file outlasts 'systemctl stop'.
        return True
    try:
        data = data_directory(os.environ)
        config = running.current_config(runtime, data, agent_process.running_pid(runtime))
    except (Failure, agent_process.LaunchError) as error:
        warn(f"the saved configuration was not updated: {error}")
        return True
    return config == SavedConfig() or bool(config.damage) or running.save(data, config)


def _remind_of_shells() -> None:
    """Tell a person that Docker's clients lose the proxy. Behind sudo it is unknown whether this shell uses it."""
    if is_terminal() and ((runtime_directory() / "weave.sock").exists() or "ORIG_DOCKER_HOST" in os.environ):
        tell(PROXY_ENDS)


def _warn_of_attached(options: list[str]) -> None:
    """Name the containers on the default network, which Docker cannot change without our plugin."""
    from adapters.command.docker_queries import containers_on
    from adapters.shared.container_ids import SHORT_ID_SIZE
    from adapters.shared.options.docker_plugin import PluginOptions

    try:
        plugin = settings_of(options).of(PluginOptions)
    except Failure:
        return
    found = containers_on(plugin.docker, "weave") if plugin is not None and plugin.network and plugin.docker else ()
    if found:
        print(STILL_ATTACHED.format(" ".join(one[:SHORT_ID_SIZE] for one in found)), file=sys.stderr)


def _password(verb: str, words: list[str]) -> tuple[str, list[str]]:
    """Return the password, empty for none, and the words without it; restarts the command if `ps` could show it."""
    from adapters.shared import password

    if words[:1] != [password.FD_OPTION]:
        return "", _without_password(COMMAND, verb, words)
    try:
        password.protect_process()
        return password.from_pipe(int(words[1])), words[2:]
    except OSError as error:
        raise Failure(f"weave {verb}: {error}") from error


def _without_password(module: str, verb: str, words: list[str]) -> list[str]:
    """Return the words if they and the environment have no password; else go on as a program that gets it in a pipe."""
    from adapters.command.launch import token
    from adapters.shared import password

    # The unit's agent must still start with a defaults file that an earlier version accepted. It raises an alarm.
    is_strict = verb != "agent" or not systemd_unit.is_inside()
    with_peer, mark = verb in ("launch", "agent"), verb in ("launch", "set-password")
    words = token.expanded(words, os.environ, with_peer=with_peer, is_strict=is_strict, mark=mark)
    try:
        found, words = password.split(words, os.environ)
        if found:
            password.begin_anew(module, verb, words, found)
    except (password.PasswordError, OSError) as error:
        raise Failure(f"weave {verb}: {error}") from error
    return words


def _show_options(verb: str) -> int:
    from adapters.command.help import framed
    from adapters.shared.options.settings import help_text

    print(framed(verb, help_text(verb)), end="")
    return 0


VERBS = {verb.__name__.replace("_", "-"): verb for verb in (launch, agent, stop, reset, upgrade, set_password, token)}
