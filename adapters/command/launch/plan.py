"""Works out the options and the encryption key with which `weave launch` starts the agent.

The inputs are the command line, the environment, `/etc/default/weave`, and the configuration that the previous launch
saved. `plan_launch` combines them into a `Plan`, and documents their precedence. Once the agent is running, `save`
stores the options and the key, so that `weave launch --resume` can restore them.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import MutableMapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from adapters.command.launch import container, systemd, token
from adapters.shared import etc_default_weave, password, saved_config, systemd_unit
from adapters.shared.agent_process import last_options
from adapters.shared.command_line import Failure, ensure_root, warn
from adapters.shared.etc_default_weave import Defaults
from adapters.shared.last_launch import (
    data_directory,
    describe,
    is_resume,
    is_saved_variable,
    option_value,
    record_data_directory,
    settings_of,
    with_detected,
)
from adapters.shared.options.settings import Settings, runtime_directory, split_peers, value_options
from adapters.shared.peer_name import JOURNAL_FILE
from adapters.shared.saved_config import Encryption, Launch, SavedConfig
from adapters.shared.systemd_unit import Unit


@dataclass(frozen=True, slots=True)
class Plan:
    """What a launch starts and saves."""

    settings: Settings
    """Including those that `/etc/default/weave` adds for the unit."""
    args: list[str]
    """The arguments for an agent that is not the unit's."""
    launch: Launch
    previous: SavedConfig
    unit: Unit | None
    """The systemd unit, if this is the host's own agent."""
    uses_unit: bool
    key: bytes | None = field(repr=False)
    """The key to save; None if there is no password, or the unit supplies it."""
    token_password: str = field(repr=False)
    """The password of the host's join token; empty if it has none."""
    prints_token: bool
    requires_encryption: bool


def plan_launch(args: list[str], secret: str, env: MutableMapping[str, str]) -> Plan:
    """Return the plan for a launch. `args` and `secret` are the result of `password.split`.

    `--resume` without other options restores the saved options, environment variables (into `env`) and working
    directory, even if a password is passed as well. `--resume` with other options uses those instead of the saved ones.
    In both cases, the saved peers are kept.

    The first rule that applies selects the key:

    1. A password on the command line or in the environment yields a new key, which replaces the saved key.
    2. A launch with `--resume` or `--secure` uses the saved key, if there is one.
    3. An agent that runs as the systemd unit uses the password in `/etc/default/weave`, if there is one. The key of
       that password is never saved.
    4. A host that was once launched with `--secure` or `--join` uses its saved key.

    `--secure` without a password generates a password for rule 1, unless the host was launched with `--secure` or
    `--join` before, or resumes with a saved key.

    Raises: Failure, LaunchError.
    """
    is_secure, has_joined = token.SECURE in args, token.JOINED in args
    args = [arg for arg in args if arg not in (token.SECURE, token.JOINED)]
    explicit = settings_of(args, env)
    token.check_peers(explicit.config.targets)
    ensure_root()
    unit = systemd_unit.find(env)
    has_unit, resumes = unit is not None and bool(unit.file), explicit.config.resume
    defaults = etc_default_weave.read() if has_unit else Defaults()
    data = _previous_data_directory(explicit, args, defaults, env)
    previous = saved_config.load(data, is_unit=has_unit)
    detected: list[str] = []
    if resumes and all(map(is_resume, args)):
        detected, args = _restore(previous, data, defaults, env)
    uses_unit = has_unit and not {systemd.NO_RESTART, container.OPTION} & set(args)
    if not uses_unit and defaults.has_password:
        warn(f"the password in {etc_default_weave.FILE} is not used with {systemd.NO_RESTART} or {container.OPTION}")
    defaults = defaults if uses_unit else Defaults()
    settings = _with_defaults(defaults, with_detected(detected, args), env)
    settings = replace(settings, config=replace(settings.config, resume=resumes))

    if is_secure and not secret and not _keeps_key(previous, resumes=resumes):
        secret = token.new_password(has_peers=bool(explicit.config.targets) or resumes)
    key = (
        password.stretched(secret)
        if secret
        else _saved_key(previous, data, defaults, is_requested=resumes or is_secure)
    )
    if key is None and resumes and not defaults.has_password:
        _refuse_downgrade(previous, data, is_unit=uses_unit)
    has_token = (is_secure or has_joined) and secret
    saved_peers = split_peers(previous.launch.words)[1] if resumes and previous.launch else []
    return Plan(
        settings=settings,
        args=with_detected(detected, args),
        launch=describe(settings, [*args, *saved_peers], env),
        previous=previous,
        unit=unit,
        uses_unit=uses_unit,
        key=key,
        token_password=secret.partition(password.SEPARATOR)[0]
        if has_token
        else previous.with_key(key).token_password(),
        prints_token=is_secure,
        requires_encryption=is_secure or has_joined or previous.encryption is Encryption.REQUIRED,
    )


def save(plan: Plan, join_token: str) -> None:
    """Save a launch whose agent is running. A failure is only a warning."""

    def change(saved: SavedConfig) -> SavedConfig:
        if plan.key is not None:
            saved = replace(saved, encryption=Encryption.REQUIRED) if plan.requires_encryption else saved
            saved = saved.after_start(plan.key, is_saved=True, is_new_launch=True)
        return replace(replace(saved, launch=plan.launch).with_key(plan.key), token=join_token)

    data = plan.settings.data
    try:
        saved_config.update(data, change)
        record_data_directory(data, os.environ)
    except OSError as error:
        warn(saved_config.unsaved_warning(data, error))


def split_defaults(defaults: Defaults) -> tuple[str, list[str]]:
    """Return the password that the unit's agent gets from the file, and its other arguments. Raises: Failure."""
    variables = defaults.variables
    try:
        arguments = token.expanded(defaults.arguments, variables, with_peer=False, is_strict=False)
        secret, arguments = password.split(arguments, variables)
    except (Failure, password.PasswordError) as error:
        raise Failure(f"{etc_default_weave.FILE}: {error}") from error
    return secret, defaults.without_comment(arguments, value_options())


def _previous_data_directory(
    explicit: Settings, args: Sequence[str], defaults: Defaults, env: MutableMapping[str, str]
) -> Path:
    """Return the data directory whose saved configuration applies: the one that is set, or else the last one."""
    chosen = option_value([*defaults.arguments, *args], "data-dir")
    chosen = chosen or env.get("WEAVE_DATA_DIR") or defaults.variables.get("WEAVE_DATA_DIR")
    last = data_directory(env)
    if chosen and not (explicit.config.resume and all(map(is_resume, args)) and saved_config.exists(last)):
        return Path(chosen)
    return last if (last / JOURNAL_FILE).exists() else explicit.data


def check_defaults(defaults: Defaults) -> None:
    """Refuse a file that would lose its password, and warn about a password that looks wrong. Raises: Failure."""
    if problems := defaults.problems():
        raise Failure("\n".join(problems))
    try:
        token.expanded(defaults.arguments, defaults.variables, with_peer=False)
    except Failure as error:
        raise Failure(f"{etc_default_weave.FILE}: {error}") from error
    secret, _ = split_defaults(defaults)
    for warning in password.warnings_about(secret):
        warn(f"{etc_default_weave.FILE}: {warning}")
    if " #" in secret:
        warn(
            f"{etc_default_weave.FILE}: a comment after the password is part of it, because systemd does not remove it"
        )


def unused_password_warning(key: bytes | None) -> str:
    """Return a warning if the unit's saved key overrides a different password in the defaults file. Raises: Failure."""
    secret, _ = split_defaults(etc_default_weave.read())
    if key is None or not secret or password.stretched(secret) == key:
        return ""
    text = f"the password in {etc_default_weave.FILE} is not used, because this host has a saved key"
    return f"{text}; to use it, run 'weave stop', then launch without --resume and without a password"


def _with_defaults(defaults: Defaults, args: Sequence[str], env: MutableMapping[str, str]) -> Settings:
    """Return the settings that the agent of the unit will have. Raises: Failure."""
    args = [arg for arg in (*split_defaults(defaults)[1], *args) if not is_resume(arg)]
    return settings_of(args, password.without_passwords({**defaults.variables, **env}))


def _restore(
    saved: SavedConfig, data: Path, defaults: Defaults, env: MutableMapping[str, str]
) -> tuple[list[str], list[str]]:
    """Enter the environment of the saved launch; return its detected and its typed options. Raises: Failure."""
    if saved.damage:
        raise Failure(f"{saved.damage}; launch again with all options instead of --resume alone")
    launch = saved.launch
    if launch is None:
        # Versions up to 0.6.0 kept the options only in the runtime directory.
        has_run = (data / JOURNAL_FILE).exists() and not defaults.arguments
        args = last_options(runtime_directory(env)) if has_run else []
        if has_run and not args and not saved_config.exists(data):
            warn("this host has no saved options, so it resumes with the defaults")
        options = container.typed_options(args)
        return [], [*(arg for arg in split_peers(options)[0] if not is_resume(arg)), "--resume"]
    # Docker's variables describe whatever this shell is working with; those of weave are meant for this launch.
    for name in [name for name in env if is_saved_variable(name) and not name.startswith("WEAVE_")]:
        del env[name]
    env.update({**launch.variables, **env})
    with contextlib.suppress(OSError):
        os.chdir(launch.folder)
    return launch.found, [*split_peers(launch.words)[0], "--resume"]


def _keeps_key(saved: SavedConfig, *, resumes: bool) -> bool:
    return saved.encryption is Encryption.REQUIRED or (resumes and saved.has_key)


def _saved_key(saved: SavedConfig, data: Path, defaults: Defaults, *, is_requested: bool) -> bytes | None:
    """Return the key for a launch without a password. `is_requested`: by `--resume` or `--secure`. Raises: Failure."""
    if saved.has_key and (is_requested or (saved.encryption is Encryption.REQUIRED and not defaults.has_password)):
        return saved.required_key(data)
    return None


def _refuse_downgrade(saved: SavedConfig, data: Path, *, is_unit: bool) -> None:
    """Raise Failure if a host that resumes without a key was encrypted."""
    is_unknown = not saved_config.exists(data) and saved.launch is None and (data / JOURNAL_FILE).exists()
    was_encrypted = saved.expects_password or (is_unknown and _has_overlay_firewall())
    if was_encrypted and not (is_unit and systemd_unit.has_other_environment()):
        text = "this host was encrypted, but its password was not saved: pass it in WEAVE_PASSWORD"
        raise Failure(f"{text}, or launch without --resume to turn encryption off")


def _has_overlay_firewall() -> bool:
    """Return whether the kernel has the table of an encrypted agent, the only trace that version 0.6.0 leaves."""
    try:
        command = ("nft", "list", "table", "inet", "weave-guard")
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True).returncode == 0
    except OSError:
        return False
