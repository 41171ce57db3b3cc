"""The command `weave set-password`, which sets or rotates this host's password without packet loss.

An agent's settings are immutable, so a new agent with the same options replaces it, as in `weave upgrade`.
"""

import contextlib
import os
from dataclasses import replace
from pathlib import Path

from adapters.command.launch import container, daemon, running_agent, systemd, token
from adapters.command.launch.upgrade import RECONNECT_TIMEOUT_S, check_upgrade, fetch_agent_state, wait_for_reconnect
from adapters.shared import agent_process, host_keys, saved_config
from adapters.shared.command_line import Failure, warn
from adapters.shared.join_token import Invitation
from adapters.shared.last_launch import data_directory, last_settings, record_data_directory
from adapters.shared.launch.advice import FIRST_LAUNCH, was_launched
from adapters.shared.options.hole_punching import check_hole_punching
from adapters.shared.options.kubernetes import NODE
from adapters.shared.options.settings import launch_arguments
from adapters.shared.password import NONE, OLD_VARIABLE, SEPARATOR, VARIABLE, stretched, warnings_about
from adapters.shared.saved_config import Encryption
from adapters.shared.upgrade_check import Successor
from core.private_addresses import is_private_subnet
from core.version import VERSION

BOTH = f"{VARIABLE} and {OLD_VARIABLE}"


def set_password(runtime: Path, password: str, *, is_token: bool = False, invitation: Invitation | None = None) -> int:
    """Replace the agent with one that has a result of `password.split`; return the exit status.

    `is_token`: the new password comes from a join token, which the host then keeps, with its `invitation`.
    Raises: Failure, LaunchError.
    """
    if not password:
        raise Failure(f"set {VARIABLE} to the new password, and {OLD_VARIABLE} to the one that other hosts still use")
    password = "" if password == NONE else password
    pid = agent_process.running_pid(runtime)
    if pid is None:
        resume = f"'weave launch --resume' also accepts {BOTH}"
        raise Failure(
            f"weave is not running here; {resume if was_launched(data_directory(os.environ)) else FIRST_LAUNCH}"
        )
    if container.find(runtime) is not None:
        raise Failure(f"the agent runs in a container: run 'weave stop', then 'weave launch --resume' with {BOTH}")
    options = agent_process.last_options(runtime)
    if launch_arguments(options).has(NODE) and not daemon.is_started_by_systemd(pid):
        raise Failure("this host is a Kubernetes node: change the Secret weave-passwd, and restart the DaemonSet")
    for warning in warnings_about(password):
        warn(warning)
    # The new agent has the installed version.
    check_upgrade(Successor(VERSION, has_password=bool(password)))
    before, settings = fetch_agent_state(), last_settings()
    if "" in password.split(SEPARATOR) and host_keys.is_locked(settings.data):
        raise Failure(
            "a locked network needs a password on every host; to turn encryption off, run 'weave unlock' first"
        )
    check_hole_punching(settings.config, has_password=bool(password))
    if password and not before.has_password and (private := list(filter(is_private_subnet, settings.config.trusted))):
        text = f"traffic to hosts in {', '.join(private)} stays unencrypted"
        warn(f"{text}; to change that, run 'weave set --unset trusted-subnets' once all hosts have the password")
    saved, key = running_agent.current_config(runtime, settings.data, pid), stretched(password) if password else None
    is_unit = daemon.is_started_by_systemd(pid)
    if is_unit and (saved_config.unit_launch() is None or saved.has_key != before.has_password):
        text = f"systemd passes the settings to this agent: put {BOTH} into /etc/default/weave"
        raise Failure(f"{text}, then run 'weave upgrade --force'")
    # The new agent saves its key. It must not mistake a password that was removed on purpose for a lost one.
    running_agent.save(settings.data, saved if key else replace(saved, encryption=Encryption.OPTIONAL))
    try:
        if invitation is not None:
            host_keys.save_invitation(settings.data, invitation)
        if is_unit:
            _restart_unit(pid, key)
        else:
            daemon.launch(runtime, options, key, replaces=pid, like=running_agent.launch_of(runtime, pid))
    except (agent_process.LaunchError, OSError) as error:
        running_agent.save(settings.data, saved)
        raise Failure(f"the agent did not start with this password: {error}") from error
    if is_token:
        join_token = token.token_for(settings, password.partition(SEPARATOR)[0])
        running_agent.save(
            settings.data, replace(saved.with_key(key), token=join_token, encryption=Encryption.REQUIRED)
        )
        with contextlib.suppress(OSError):
            # The next start records it too.
            record_data_directory(settings.data, os.environ)
    after = wait_for_reconnect(before)
    has = "two passwords" if SEPARATOR in password else "one password" if after.has_password else "no password"
    print(f"this host has {has}; {after.established} of {before.established} connections are back")
    if not after.is_back(before):
        text = f"some hosts have not reconnected within {RECONNECT_TIMEOUT_S:.0f} s; see 'weave status connections'"
        raise Failure(f"{text}. If they still have another password, run this again with it in {OLD_VARIABLE}")
    return 0


def _restart_unit(pid: int, key: bytes | None) -> None:
    """Restart the unit with another key, or with none. Raises: LaunchError, OSError."""
    launch = saved_config.unit_launch()
    assert launch is not None, "the caller has checked it"
    with saved_config.unit_launch_rollback():
        warn(saved_config.write_unit_launch(launch, key))
        systemd.restart(pid)
