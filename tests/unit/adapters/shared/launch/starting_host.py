"""A host whose commands and agents decide how to start, and save the result in real files, but start no process."""

import hashlib
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from adapters.agent.lifecycle import startup
from adapters.agent.lifecycle.configuration import Configuration
from adapters.command import lifecycle
from adapters.command.launch import plan as plans
from adapters.command.launch import token
from adapters.shared import etc_default_weave, last_launch, password, saved_config, systemd_unit
from adapters.shared.agent_process import LaunchError, write_options
from adapters.shared.command_line import Failure
from adapters.shared.join_token import encode
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.options import settings

TOKEN = encode("secret", "host1")
REFUSALS = (Failure, LaunchError, password.PasswordError)
UNIT = systemd_unit.Unit("weave.service", is_enabled=True, is_starting=False, is_inactive=True, pid=0)


class StartingHost:
    """Each method that starts an agent returns its `startup.Start`, or raises one of `REFUSALS`."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch, *, has_unit: bool) -> None:
        self.root, self.has_unit = root, has_unit
        self.default, self.own, self.runtime = root / "data", root / "own", root / "run"
        self.data = self.default
        """The data directory of the last agent."""
        self._is_inside = False
        for module, name, value in (
            (saved_config, "UNIT_DIRECTORY", root / "etc"),
            (saved_config, "VOLATILE_UNIT_DIRECTORY", self.runtime),
            (etc_default_weave, "FILE", root / "default"),
            (last_launch, "DATA_DIRECTORY", str(self.default)),
            (settings, "DATA_DIRECTORY", str(self.default)),
            (settings, "RUNTIME_DIRECTORY", str(self.runtime)),
            (systemd_unit, "is_inside", lambda: self._is_inside),
            (systemd_unit, "find", lambda _: UNIT if has_unit and not self._is_inside else None),
            (systemd_unit, "has_other_environment", lambda: False),
            (startup, "protect_process", lambda: None),
            (password, "_key", lambda text: hashlib.sha256(text.encode()).digest()),
            (os, "geteuid", lambda: 0),
            (os, "fsync", lambda _: None),
            (os, "environ", {}),
        ):
            monkeypatch.setattr(module, name, value)
        monkeypatch.chdir(root)

    def launch(self, *args: str, **variables: str) -> startup.Start:
        """Run `weave stop`, then `weave launch`."""
        self.stop()
        env = self._shell(variables)
        secret, rest = password.split(token.expanded(args, env, with_peer=True, mark=True), env)
        plan = plans.plan_launch(rest, secret, env)
        if plan.uses_unit:
            plans.check_defaults(etc_default_weave.read())
            with saved_config.unit_launch_rollback():
                saved_config.write_unit_launch(plan.launch, plan.key)
                start = self.start_unit(is_awaited=True)
        else:
            internal = {password.KEY_FD_OPTION: str(password.to_pipe(plan.key))} if plan.key else {}
            start = self._started(startup.resolve(plan.args, internal, env, is_awaited=True))
        plans.save(plan, encode(plan.token_password, "here") if plan.token_password else "")
        return start

    def stop(self) -> None:
        """Run `weave stop`."""
        self._shell({})
        if lifecycle._save_configuration(self.runtime):
            saved_config.remove_unit_launch()

    def power_off(self) -> None:
        """Discard what a reboot discards."""
        shutil.rmtree(self.runtime, ignore_errors=True)

    def start_unit(self, *, is_awaited: bool = False) -> startup.Start:
        """Let systemd start the agent."""
        defaults = etc_default_weave.read()
        self._is_inside = True
        try:
            variables = {**defaults.variables, "NOTIFY_SOCKET": "/run/systemd/notify"}
            return self._agent(defaults.arguments, variables, is_awaited=is_awaited)
        finally:
            self._is_inside = False

    def agent(self, *args: str, **variables: str) -> startup.Start:
        """Let another supervisor run `weave agent`."""
        return self._agent(args, variables, is_awaited=False)

    def write_defaults(self, text: str) -> None:
        """Write `/etc/default/weave`."""
        etc_default_weave.FILE.write_text(text)
        etc_default_weave.FILE.chmod(0o600)

    def _shell(self, variables: dict[str, str]) -> dict[str, str]:
        os.environ.clear()
        os.environ.update({"DOCKER_HOST": f"unix://{self.root}/none", **variables})
        return os.environ

    def _agent(self, args: Sequence[str], variables: dict[str, str], *, is_awaited: bool) -> startup.Start:
        env = self._shell(variables)
        secret, rest = password.split(token.expanded(args, env, with_peer=True, is_strict=False, mark=True), env)
        env.pop(password.VARIABLE, None)
        env.pop(password.OLD_VARIABLE, None)
        internal, rest = startup.split_internal(
            [*([password.FD_OPTION, str(password.to_pipe(secret))] if secret else []), *rest]
        )
        return self._started(startup.resolve(rest, internal, env, is_awaited=is_awaited))

    def _started(self, start: startup.Start) -> startup.Start:
        self.data = start.settings.data
        for directory in (self.runtime, self.data):
            directory.mkdir(exist_ok=True)
        write_options(self.runtime, start.args)
        (self.data / JOURNAL_FILE).touch()
        configuration = Configuration(start, lambda: True, lambda *_: None)
        if start.saved is not None:
            configuration._has_new_peers = configuration._update(configuration._after_start)
            configuration._confirm_peers()
        return start
