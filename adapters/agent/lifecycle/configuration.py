"""Updates the configuration saved on disk at each start of the agent, and reports its options in `weave status`.

Any local user can read the status, so it contains no secrets. A separate, root-only HTTP route returns hashes of the
encryption keys, with which commands check whether a password matches that of the running agent.
"""

import asyncio
import os
import shlex
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import cached_property

from aiohttp import web

from adapters.agent.lifecycle.startup import Start
from adapters.agent.part import AgentPart, Audience, Entry, Route
from adapters.shared import etc_default_weave, password, saved_config
from adapters.shared.agent_process import LaunchError
from adapters.shared.command_line import sanitize_for_terminal
from adapters.shared.join_token import resembles_token
from adapters.shared.last_launch import record_data_directory
from adapters.shared.launch.arguments import RESUME, VARIABLES
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.docker_proxy import is_there
from adapters.shared.options.go_flags import words_of
from adapters.shared.options.settings import launch_arguments, parse
from adapters.shared.options.values import SettingsError
from adapters.shared.saved_config import Encryption, SavedConfig
from core.defaults import DOCKER_ADDRESS, DOCKER_NETWORK
from core.health.diagnostic import ReportedProblem, alarm, warning
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog

PLUGIN_OFF = warning(
    Problem.DOCKER_PLUGIN_OFF,
    "containers",
    f"the Docker plugin is off, so the network {DOCKER_NETWORK} does not work: Docker was not running at the launch",
    "run 'weave set --plugin=true'; if containers do not need the plugin, 'weave set --plugin=false'",
)
SYNC_POLL_S = 0.2


class Configuration(AgentPart):
    """The configuration of the running agent."""

    def __init__(self, start: Start, is_in_sync: Callable[[], bool], log: WriteLog) -> None:
        """`is_in_sync` returns whether the replica has started to write its own facts to the journal."""
        self._start = start
        self._is_in_sync = is_in_sync
        self._log = log
        self._has_new_peers = False
        self._alarms = [alarm(Problem.CONFIGURATION, text) for text in start.alarms]

    def launch_warnings(self) -> str:
        """Return the warnings for the launching command to print, each preceded by a newline."""
        return "".join(f"\nWARNING: {problem.text}" for problem in self._alarms)

    def routes(self) -> Iterable[Route]:
        """Return the route with which commands check a password against the running agent."""
        return (Route("GET", "/key-fingerprints", self._show_fingerprints, Audience.ROOT),)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the alarms of this start, and warnings about the unit's settings and a Docker that came later."""
        yield from self._alarms
        if self._start.is_unit and (message := etc_default_weave.read().permission_warning()):
            yield warning(Problem.CONFIGURATION, "configuration", message)
        if self._start.settings.of(PluginOptions) is None and is_there(DOCKER_ADDRESS) and self._would_run_plugin:
            yield PLUGIN_OFF

    def entry(self) -> Entry:
        """Return the options in effect. The peers are left out, because `weave status targets` has the current ones."""
        start = self._start
        options = words_of(launch_arguments(password.split(start.args, {})[1]).without(RESUME).options)
        options = ["<redacted>" if resembles_token(arg) else arg for arg in options]
        variables = {name: os.environ[name] for name in VARIABLES if name in os.environ}
        source = "none" if start.key is None else "saved key" if start.saves_key else "supplied at every start"
        source = "generated for the cluster" if start.settings.config.is_password_generated else source
        lines = [("Service", "configuration"), ("Options", _one_line(options) or "none")]
        if variables:
            lines.append(("Environment", _one_line(f"{name}={value}" for name, value in variables.items())))
        lines.append(("KeySource", source))
        return Entry(tuple(lines), "Configuration", {"Options": options, "Environment": variables, "KeySource": source})

    async def run(self) -> None:
        """Record the start, which has succeeded by now, and later that the journal has the peers."""
        for problem in self._alarms:
            self._log(LogLevel.WARNING, problem.text)
        if self._start.saved is None:
            return
        # Write synchronously: the launching command must not see the agent as ready before this is on disk.
        self._keep_trial()
        self._has_new_peers = self._update(self._after_start)
        while not self._is_in_sync():
            await asyncio.sleep(SYNC_POLL_S)
        await asyncio.to_thread(self._confirm_peers)

    async def close(self, *, is_final: bool = False) -> None:
        """Record that the journal has the peers, if that has happened since the last poll."""
        if self._is_in_sync():
            self._confirm_peers()

    def _keep_trial(self) -> None:
        """Make the options of `weave set` permanent, because that command may have been killed."""
        start = self._start
        if start.trial is None:
            return
        try:
            error_text = saved_config.write_unit_launch(start.trial, start.key if start.saves_key else None)
        except OSError as error:
            error_text = saved_config.unsaved_warning(saved_config.UNIT_DIRECTORY, error)
        if error_text:
            self._log(LogLevel.WARNING, error_text)

    @cached_property
    def _would_run_plugin(self) -> bool:
        """Whether the same options enable the plugin now that Docker's socket exists."""
        try:
            return parse(password.split(self._start.args, {})[1], os.environ).of(PluginOptions) is not None
        except SettingsError as error:
            self._log(LogLevel.WARNING, f"the options of this agent are no longer valid: {error}")
            return False

    def _after_start(self, saved: SavedConfig) -> SavedConfig:
        start = self._start
        if start.is_moved and start.saved is not None:
            saved = replace(start.saved, docker_tls=saved.docker_tls or start.saved.docker_tls)
        subnets = start.settings.config.trusted_for_admission
        saved = replace(saved, launch=start.trial or saved.launch, trusted_for_admission=subnets)
        if start.requires_encryption and start.key is not None:
            saved = replace(saved, encryption=Encryption.REQUIRED)
        saved = saved.after_start(start.key, is_saved=start.saves_key)
        if start.is_standalone:
            return replace(saved, launch=None, has_new_peers=False)
        return replace(saved, has_new_peers=not start.settings.config.resume)

    def _confirm_peers(self) -> None:
        if self._has_new_peers:
            self._has_new_peers = False
            self._update(lambda saved: replace(saved, has_new_peers=False))

    def _update(self, change: Callable[[SavedConfig], SavedConfig]) -> bool:
        """Change the saved configuration; return whether that has succeeded."""
        data = self._start.settings.data
        try:
            saved_config.update(data, change, is_unit=self._start.is_unit)
            record_data_directory(data, os.environ)
        except (OSError, LaunchError) as error:
            self._log(LogLevel.WARNING, saved_config.unsaved_warning(data, error))
            return False
        return True

    async def _show_fingerprints(self, _request: web.Request) -> web.Response:
        return web.json_response(password.fingerprints(self._start.key))


def _one_line(args: Iterable[str]) -> str:
    return sanitize_for_terminal(shlex.join(args)).replace("\n", "?")
