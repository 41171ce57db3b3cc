"""Determines the options, peers and encryption key with which the agent starts.

The agent can be started by a command such as `weave launch`, by systemd, by Docker, by Kubernetes or by another
supervisor. Depending on which of these starts it, the settings come from its arguments, from `/etc/default/weave`, or
from the configuration that an earlier launch has saved (`adapters/shared/saved_config.py`). `resolve` picks the source,
and lists the rules for each case.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field, replace

from adapters.agent.lifecycle.service_managers import is_restarted_container
from adapters.shared import etc_default_weave, saved_config, systemd_unit
from adapters.shared.agent_process import READY_FD, READY_FILE, REPLACES, running_pid
from adapters.shared.command_line import Failure, ensure_root
from adapters.shared.join_token import resembles_token
from adapters.shared.last_launch import data_directory, settings_of, with_detected
from adapters.shared.options.settings import Settings, split_peers, value_options
from adapters.shared.password import (
    FD_OPTION,
    KEY_FD_OPTION,
    KEY_FILE_OPTION,
    from_key_file,
    from_pipe,
    key_from_pipe,
    keys_of,
    protect_process,
    stretched,
)
from adapters.shared.peer_name import JOURNAL_FILE
from adapters.shared.saved_config import Encryption, Launch, SavedConfig
from core.mesh.passwords import with_passwords

INTERNAL = (READY_FD, READY_FILE, REPLACES, FD_OPTION, KEY_FD_OPTION, KEY_FILE_OPTION)
"""The internal options, each with a value, that only weavenet's own programs pass. They precede the user's options."""


@dataclass(frozen=True, slots=True)
class Start:
    """How an agent starts."""

    settings: Settings
    args: Sequence[str] = ()
    """The options and peers from which `settings` were parsed."""
    key: bytes | None = field(default=None, repr=False)
    """A result of `password.stretched`; None without a password."""
    saves_key: bool = False
    saved: SavedConfig | None = None
    """The configuration before this start; None for an agent that does not use one."""
    is_unit: bool = False
    is_standalone: bool = False
    """The options do not come from a `weave launch`."""
    is_new_launch: bool = False
    """Whether the user has just launched it, without `--resume`."""
    replaces: int | None = None
    """The pid of the agent that it takes over from."""
    alarms: tuple[str, ...] = ()


def split_internal(args: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Split the arguments of the agent into the internal options and the rest."""
    internal, rest = dict[str, str](), list(args)
    while len(rest) > 1 and rest[0] in INTERNAL:
        internal[rest[0]], rest = rest[1], rest[2:]
    return internal, rest


def is_unit(env: Mapping[str, str]) -> bool:
    """Return whether this process is the agent of the systemd unit."""
    # systemd sets this variable for the unit's own process, but not for what another unit of this name launches.
    return bool(env.get("NOTIFY_SOCKET")) and systemd_unit.is_inside()


def open_ready_fd(internal: Mapping[str, str], env: Mapping[str, str]) -> int | None:
    """Return the descriptor on which a command waits for the result of the start; None if none is waiting."""
    if READY_FD in internal:
        return int(internal[READY_FD])
    if READY_FILE in internal:
        return os.open(internal[READY_FILE], os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    if not is_unit(env):
        return None
    pipe = systemd_unit.RUNTIME / systemd_unit.ANSWER
    try:
        fd = os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:
        # There is no pipe, or it has no reader any more.
        return None
    pipe.unlink(missing_ok=True)
    return fd


def resolve(args: list[str], internal: Mapping[str, str], env: MutableMapping[str, str], *, is_awaited: bool) -> Start:
    """Return how this agent starts, and apply the variables and the working directory of its launch.

    The options and the key depend on what starts the agent:

    - `weave launch`, `weave upgrade`, `weave set-password` or Docker: the options are the agent's arguments. The
      command supplies the key, which is saved for later starts.
    - The systemd unit: see `_unit_start`.
    - Another supervisor that runs `weave agent`: the options are the agent's arguments. Without a password, the agent
      uses the saved key if it resumes, or if the host was launched with `--secure` or `--join`.
    - Kubernetes: the options come from the manifest, and the password from the Secret. The saved configuration is
      neither read nor written.

    `is_awaited`: a command is waiting for the result. Raises: Failure, LaunchError, PasswordError, OSError.
    """
    if is_unit(env):
        return _unit_start(args, internal, env, is_awaited=is_awaited)
    settings = settings_of(args, env)
    ensure_root()
    key, saves_key = _key(internal)
    replaces = int(internal[REPLACES]) if REPLACES in internal else None
    resumes = replaces is not None or is_restarted_container(env) or settings.config.resume
    start = Start(settings, args, key, saves_key, is_standalone=not is_awaited, replaces=replaces)
    if settings.config.is_node and not is_awaited:
        return _completed(start, resumes=resumes)
    saved = saved_config.load(settings.data)
    if key is None and not is_awaited and (saved.encryption is Encryption.REQUIRED or (resumes and saved.has_key)):
        start = replace(start, key=saved.required_key(settings.data), saves_key=True)
    return _completed(replace(start, saved=saved, is_new_launch=is_awaited and not resumes), resumes=resumes)


def _unit_start(
    args: list[str], internal: Mapping[str, str], env: MutableMapping[str, str], *, is_awaited: bool
) -> Start:
    """Return how the agent of the systemd unit starts.

    After `weave launch`, the options are those in `/etc/default/weave`, followed by those that the launch has saved for
    the unit. The agent uses the key of that launch, or else the password in `/etc/default/weave`.

    Without `weave launch` (`systemctl enable --now weave`), the agent uses the options and the password in
    `/etc/default/weave`. If that file sets no options, the saved options apply. If it sets no password, the saved key
    applies.
    """
    defaults = etc_default_weave.read()
    args = defaults.without_comment(args, value_options())
    key, _ = _key(internal)
    problems = defaults.problems()
    if key is None and defaults.has_password and not problems:
        problems = [
            f"systemd did not pass the password from {etc_default_weave.FILE} to the agent; see 'systemctl cat weave'"
        ]
    launch = saved_config.unit_launch()
    restored = saved_config.load(data_directory(env)).launch if launch is None and not args else None
    args = _apply(launch or restored, args, env)
    settings = settings_of(args, env)
    saved = saved_config.load(settings.data, is_unit=True)
    saves_key = launch.has_key if launch is not None else key is None and saved.has_key
    if saves_key:
        protect_process()
        key = from_key_file(str(saved_config.unit_key_file())) if launch else saved.required_key(settings.data)
    replaces = running_pid(settings.runtime) if is_awaited else None
    # A host that already runs unencrypted with such a file must survive an upgrade or a reboot.
    is_first_start = not (settings.data / JOURNAL_FILE).exists()
    if problems and ((is_awaited and not replaces) or (key is None and (is_first_start or saved.expects_password))):
        raise Failure("\n".join(problems))
    if launch is None and (restored or saves_key):
        launch = restored or Launch([], [], {}, os.getcwd(), has_key=True, resume=False)
        problems += filter(None, [saved_config.write_unit_launch(launch, key if saves_key else None)])
    resumes = settings.config.resume or bool(replaces) or (launch is not None and (launch.resume or not is_awaited))
    start = Start(settings, args, key, saves_key, saved, is_unit=True, replaces=replaces, alarms=tuple(problems))
    start = replace(start, is_standalone=launch is None, is_new_launch=is_awaited and not resumes)
    return _completed(start, resumes=resumes)


def _apply(launch: Launch | None, args: list[str], env: MutableMapping[str, str]) -> list[str]:
    """Apply a launch's environment and working directory; return the unit's arguments merged with the launch's."""
    if launch is not None:
        env.update(launch.variables)
        with contextlib.suppress(OSError):
            os.chdir(launch.folder)
        args = with_detected(launch.found, [*args, *launch.words])
    # Versions up to 0.6.0 treated a malformed token as a peer, and so sent it to the resolver and showed it to all
    # users.
    leaked = [peer for peer in split_peers(args)[1] if resembles_token(peer)]
    return [arg for arg in args if arg not in leaked]


def _key(internal: Mapping[str, str]) -> tuple[bytes | None, bool]:
    """Return the key that the agent was given, and whether it may be saved. Raises: Failure, PasswordError, OSError.

    If systemd, another supervisor or Kubernetes passes a password directly, neither the password nor its key is saved,
    because the password is passed again at every start.
    """
    if not {KEY_FILE_OPTION, KEY_FD_OPTION, FD_OPTION} & internal.keys():
        return None, False
    protect_process()
    if KEY_FILE_OPTION in internal:
        key = from_key_file(internal[KEY_FILE_OPTION])
    elif KEY_FD_OPTION in internal:
        key = key_from_pipe(int(internal[KEY_FD_OPTION]))
    else:
        key = stretched(from_pipe(int(internal[FD_OPTION])))
    if not any(keys_of(key)):
        raise Failure("weave agent: the password was not received; launch again with the password")
    return key, FD_OPTION not in internal


def _completed(start: Start, *, resumes: bool) -> Start:
    """Complete the settings with the key and with the peers to dial."""
    config, saved = start.settings.config, start.saved
    if start.key is not None:
        protect_process()
        config = with_passwords(config, keys_of(start.key))
    if resumes and not config.targets and saved is not None and saved.launch is not None:
        peers = tuple(split_peers(saved.launch.words)[1])
        config = replace(config, targets=peers, may_give_way=config.may_give_way and not peers)
    # The journal has the targets as changed by 'weave connect' and 'weave forget', unless it predates the last launch.
    config = replace(config, resume=resumes and not (saved is not None and saved.has_new_peers))
    return replace(start, settings=replace(start.settings, config=config))
