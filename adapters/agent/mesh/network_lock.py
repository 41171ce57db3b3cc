"""The I/O of the network lock: loads this host's keys, saves the access list, and serves the HTTP routes.

`core.membership.lock` makes all decisions, and `adapters/shared/host_keys.py` describes the files.
"""

import asyncio
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any

from aiohttp import web

from adapters.agent.http.commands import Commands
from adapters.agent.http.form import read_form
from adapters.agent.lifecycle.startup import Start
from adapters.agent.mesh.identity import Identity
from adapters.agent.part import AgentPart, Audience, Route, StartError, routes_for
from adapters.agent.requests import Requests
from adapters.shared import host_keys
from adapters.shared.atomic_file import atomic_update
from adapters.shared.join_token import LIFETIME_MAX_MS, Invitation
from adapters.shared.password import keys_of
from core.config import Config
from core.effects import Effect, SaveAccessList
from core.events import (
    CancelInvitation,
    CreateInvitation,
    ListInvitations,
    LockCommand,
    LockNetwork,
    RevokeHost,
    UnlockNetwork,
)
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.membership.lock.saved_state import SavedAccessList

RETRY_S = 5.0
CATCH_UP_TIMEOUT_S, CATCH_UP_POLL_S = 30.0, 0.1
"""After half of this time, a newly started agent proceeds on its own if no peer has responded."""


def load_identity(start: Start, *, has_journal: bool, log: WriteLog) -> tuple[Config, Identity | None]:
    """Return the settings with the state of the lock, and this host's keys if it has a password.

    Raises: StartError, because a host that cannot tell whom it must reject must not accept connections.
    """
    config, data = start.settings.config, start.settings.data
    try:
        _complete_files(data, start.previous_data, start.invitation)
    except OSError as error:
        raise StartError(f"cannot save this host's keys in {data}: {error.strerror or error}") from error
    # The journal has the access list too, and an invitation is needed only until the host has one.
    saved = _load(host_keys.load_access_list, data / host_keys.ACCESS_LIST, log, is_needed=not has_journal)
    config = replace(config, access_list=saved or SavedAccessList())
    if not config.has_password or config.is_node:
        return config, None
    is_new = not config.access_list.entries
    invitation = _load(host_keys.load_invitation, data / host_keys.INVITATION, log, is_needed=is_new)
    try:
        seed = _seed(data / host_keys.HOST_KEY, log)
    except OSError as error:
        text = f"cannot read or create {data / host_keys.HOST_KEY}: {error.strerror or error}"
        if invitation is not None:
            raise StartError(text) from error
        log(LogLevel.WARNING, f"{text}; without a host key, this host cannot be part of a locked network")
        return config, None
    identity = Identity(seed, b"" if invitation is None else invitation.secret)
    # The tags are published and recorded. Without the seed, nobody can test a guess of the password against them.
    tags = (
        blake2b(key, digest_size=8, key=seed, person=b"weave password").hexdigest() for key in keys_of(start.key) if key
    )
    issuer = invitation.issuer if invitation else ""
    return replace(config, credentials=identity.credentials, invitation_tags=tuple(tags), issuer=issuer), identity


class NetworkLock(AgentPart):
    """Saves the access list, and handles `/lock`, `/invitations` and `/revocations`."""

    job = "saving the access list"

    def __init__(self, data: Path, requests: Requests, is_in_sync: Callable[[], bool]) -> None:
        self._data = data
        self._commands = Commands(requests)
        self._is_in_sync = is_in_sync
        self._unsaved: SavedAccessList | None = None
        self._error = ""

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `SaveAccessList`."""
        return {SaveAccessList: self._save}

    def routes(self) -> Iterable[Route]:
        """Return the routes, all of which require root."""
        return routes_for(
            Audience.ROOT,
            [
                ("PUT", "/lock", partial(self._without_parameters, LockNetwork())),
                ("DELETE", "/lock", partial(self._without_parameters, UnlockNetwork())),
                ("GET", "/invitations", partial(self._without_parameters, ListInvitations())),
                ("PUT", "/invitations/{id}", self._invite),
                ("DELETE", "/invitations/{id}", self._cancel),
                ("POST", "/revocations", self._revoke),
                ("POST", "/revocations/acknowledgements", self._acknowledge),
            ],
        )

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield why the access list is not saved."""
        if self._error:
            yield alarm(Problem.ACCESS_LIST_UNWRITABLE, self._error)

    async def run(self) -> None:
        """Retry a write that has failed."""
        while True:
            await asyncio.sleep(RETRY_S)
            if self._unsaved is not None:
                self._save(SaveAccessList(self._unsaved))

    def _save(self, effect: SaveAccessList) -> None:
        # The write is synchronous, so that the file is never older than the journal. Only membership changes cause it.
        try:
            host_keys.save_access_list(self._data, effect.access_list)
        except OSError as error:
            text = f"cannot save {self._data / host_keys.ACCESS_LIST}: {error.strerror or error}"
            self._unsaved = effect.access_list
            self._error = f"{text}; if this host also loses its journal, it forgets the latest locks and revocations"
        else:
            self._unsaved, self._error = None, ""

    async def _without_parameters(self, command: LockCommand, _request: web.Request) -> web.Response:
        return await self._execute(command)

    async def _cancel(self, request: web.Request) -> web.Response:
        return await self._execute(CancelInvitation(request.match_info["id"]))

    async def _invite(self, request: web.Request) -> web.Response:
        form, invitation = await read_form(request), request.match_info["id"]
        lifetime = form.value("lifetime-ms")
        is_valid = re.fullmatch("[0-9a-f]{32}", invitation) and re.fullmatch("[1-9][0-9]{0,15}", lifetime)
        if not is_valid or int(lifetime) > LIFETIME_MAX_MS:
            raise web.HTTPBadRequest(text=f"expected an ID of 32 hex digits, and lifetime-ms up to {LIFETIME_MAX_MS}\n")
        return await self._execute(CreateInvitation(invitation, form.value("reusable") == "true", int(lifetime)))

    async def _revoke(self, request: web.Request) -> web.Response:
        form = await read_form(request)
        keeps, force = (form.value(name) == "true" for name in ("keep-invitation", "force"))
        return await self._execute(RevokeHost(form.value("host"), keeps, force))

    async def _acknowledge(self, request: web.Request) -> web.Response:
        form = await read_form(request)
        return await self._execute(RevokeHost(form.value("host"), acknowledges=True))

    async def _execute(self, command: LockCommand) -> web.Response:
        """Execute a command once the agent has caught up with its peers. After a timeout, the replica refuses it."""
        for _ in range(round(CATCH_UP_TIMEOUT_S / CATCH_UP_POLL_S)):
            if self._is_in_sync():
                break
            await asyncio.sleep(CATCH_UP_POLL_S)
        return await self._commands.carry_out(command)


def _complete_files(data: Path, previous: Path | None, invitation: Invitation | None) -> None:
    """Copy the files from the last agent's data directory, and save a new invitation. Raises: OSError."""
    if previous is not None and not (data / host_keys.HOST_KEY).exists():
        # The key comes last, so that an interrupted copy is repeated.
        names = [
            name for name in reversed(host_keys.FILES) if (previous / name).exists() and not (data / name).exists()
        ]
        atomic_update({data / name: (previous / name).read_bytes() for name in names})
    if invitation is not None:
        host_keys.save_invitation(data, invitation)


def _load[T](read: Callable[[Path], T], file: Path, log: WriteLog, *, is_needed: bool) -> T | None:
    """Read a file of the data directory; None if it is damaged. Raises: StartError instead if `is_needed`."""
    try:
        return read(file.parent)
    except (OSError, ValueError) as error:
        text = f"cannot read {file}: {getattr(error, 'strerror', None) or error}"
        if is_needed:
            raise StartError(f"{text}; restore it, or delete it and launch with a new invitation") from error
        log(LogLevel.WARNING, f"{text}; continuing without it")
        return None


def _seed(file: Path, log: WriteLog) -> bytes:
    """Return the seed of the host key, which is generated if there is none. Raises: OSError."""
    if file.exists():
        if len(seed := file.read_bytes()) == host_keys.SEED_SIZE:
            return seed
        log(LogLevel.WARNING, f"{file} is damaged, and is replaced; in a locked network, this host needs an invitation")
    seed = os.urandom(host_keys.SEED_SIZE)
    atomic_update({file: seed})
    return seed
