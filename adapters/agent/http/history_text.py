"""Produces the output of `weave at` (a past state) and `weave why` (how a state arose).

These functions read the facts (the records that hosts replicate) and the history file, so they block on file I/O. The
agent calls them on a worker thread; the CLI calls them directly when the agent is not running.
"""

import json
import random
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from adapters.agent.http import status_text
from adapters.agent.http.go_template import TemplateError, render
from adapters.agent.http.report import OPTIONAL, report
from adapters.agent.http.sanitize import lines_of
from adapters.agent.http.service_text import services_text
from adapters.agent.http.time_parser import moment
from adapters.agent.storage.history_reader import HistoryError, learnt, past
from adapters.agent.storage.history_reader import Past as StoredPast
from core.config import Config
from core.health.drop_counters import Counters
from core.kernel.plan import EXPOSED
from core.types import utc_text
from core.views.departed_hosts import without_departed
from core.views.past_status import Past
from core.views.status import Status
from core.views.why.evidence import NOT_LIVE, LiveState
from core.views.why.explain import Explanation, explain, history_search_terms
from core.views.why.history import HistoryFact
from core.wording.lists import first_items
from crdt.fact import Delta

UNKNOWN = {
    "": "connection attempts, pending requests and kernel state are not recorded",
    "connections": "only established links are recorded, not connection attempts or their errors",
    "ipam": "pending requests are not recorded",
    "services": "the reasons for failed health checks are not recorded",
}
"""For each status section, what cannot be shown for a past time because the history does not record it."""
PARTS: dict[str, Callable[[Status], str]] = {
    "": status_text.status_text,
    "targets": status_text.targets_text,
    "connections": status_text.connections_text,
    "peers": status_text.peers_text,
    "dns": status_text.dns_text,
    "ipam": status_text.ipam_text,
    "services": services_text,
}
BRIEF_STEPS_MAX = 6
"""The most steps in the short form of `weave why`."""


class QueryError(Exception):
    """A query failed; the message gives the reason."""


class UnknownSection(QueryError):
    """The query names an unknown subcommand or status section."""


def ps_text(status: Status, names: Mapping[str, str] = frozendict()) -> str:
    """Return each container interface with its addresses, in the format of `weave ps`.

    `names` maps container IDs to the names to display instead.
    """
    host, mac = EXPOSED[0], status.config.peer
    exposed = (cidr for item in status.attachments if item.container == host for cidr in item.addresses)
    lines = [" ".join((host, mac, *exposed)) + "\n"]
    others = (item for item in status.attachments if item.container != host)
    lines += [f"{names.get(item.container, item.container)} {item.mac} {' '.join(item.addresses)}\n" for item in others]
    return "".join(lines)


def at(
    config: Config,
    history: Path,
    now_ms: int,
    when: str,
    what: str,
    argument: str,
    *,
    form: str = "",
    write_error: str = "",
) -> str:
    """Answer `weave at WHEN WHAT [ARGUMENT]`. Raises: QueryError."""
    try:
        state = past(history, moment(when, now_ms), write_error=write_error)
        past_view = Past(config, state.streams, state.requested_ms, random.Random(0))
        if what == "why":
            facts = learnt(history, history_search_terms(argument, past_view), until=state.number)
            return _headline(state, "") + formatted(explain(argument, past_view, facts), form)
        status = past_view.describe()
        # A service may still name a host that has departed, so that host's nickname is needed.
        if (what, argument) != ("status", "services"):
            status = without_departed(status, past_view.context.facts)
        if what == "status" and argument in PARTS:
            return _headline(state, UNKNOWN.get(argument, "")) + PARTS[argument](status)
        if what == "ps":
            return _headline(state, "the kernel state of these interfaces is not recorded") + ps_text(
                status, status.workloads
            )
        if what == "report":
            return _report(state, status, argument)
    except (ValueError, HistoryError, TemplateError) as error:
        raise QueryError(str(error)) from None
    raise UnknownSection(f"unknown query '{what} {argument}'".rstrip())


def why(
    config: Config,
    history: Path | None,
    now_ms: int,
    streams: Iterable[Delta] | None,
    what: str,
    *,
    agent: LiveState = NOT_LIVE,
) -> Explanation:
    """Answer `weave why WHAT` from `streams`, or else from the history's latest state. Raises: QueryError."""
    try:
        if streams is None:
            assert history is not None, "either a status or a history is required"
            streams = past(history, now_ms).streams
        now = Past(config, streams, now_ms, random.Random(0))
        facts: tuple[HistoryFact, ...] = ()
        history_error = ""
        try:
            if history is not None:
                facts = learnt(history, history_search_terms(what, now))
        except HistoryError as error:
            # The current facts can still be explained.
            history_error = str(error)
        return explain(what, now, facts, history_error, agent=agent)
    except HistoryError as error:
        raise QueryError(str(error)) from None


def why_without_root(config: Config, now_ms: int, streams: Iterable[Delta], what: str, agent: LiveState) -> Explanation:
    """Answer `weave why WHAT` for any local user: without the history, labels and TXT records."""
    now = Past(config, streams, now_ms, random.Random(0))
    return explain(what, now, (), "only root may read the history", agent=agent, is_root=False)


def why_text(explanation: Explanation) -> str:
    """Format an explanation as text: each step, its time by the author's clock, and the fact behind it."""
    lines = [explanation.headline]
    for step in explanation.steps:
        when = utc_text(step.at_ms) if step.at_ms else ""
        citation = f"  [{step.fact}]" if step.fact else ""
        lines.append(f"  {when:<19}  {'  ' * step.depth}{step.text}{citation}")
    return lines_of(line.rstrip() for line in lines)


def why_brief(explanation: Explanation) -> str:
    """Format only the main steps of an explanation, for a terminal."""
    main = [step for step in explanation.steps if step.is_main]
    steps, depths = list[str](), list[int]()
    for step in main:
        # A step whose parent is left out moves up.
        depths = [*(depth for depth in depths if depth < step.depth), step.depth]
        steps.append(f"{'  ' * len(depths)}{step.text}" + (f" at {utc_text(step.at_ms)} UTC" if step.at_ms else ""))
    lines = [explanation.headline, *first_items(steps, BRIEF_STEPS_MAX, "  … and {} more lines")]
    if explanation.kind != "unknown":
        lines.append("Add -v for the whole history.")
    return lines_of(lines)


def why_json(explanation: Explanation) -> str:
    """Format an explanation as JSON."""
    steps = [
        {"text": step.text, "at_ms": step.at_ms or None, "depth": step.depth, "fact": step.fact or None}
        for step in explanation.steps
    ]
    document = {
        "subject": explanation.subject,
        "kind": explanation.kind,
        "headline": explanation.headline,
        "steps": steps,
    }
    return json.dumps(document, indent=4) + "\n"


def formatted(explanation: Explanation, form: str) -> str:
    """Format an explanation as `json`, `brief`, or else in full."""
    return {"json": why_json, "brief": why_brief}.get(form, why_text)(explanation)


def _headline(state: StoredPast, unknown: str) -> str:
    notes = [f"as of {utc_text(state.requested_ms)} UTC on this host; the last change arrived at "]
    notes[0] += f"{utc_text(state.entry_ms)}"
    if state.is_stepped:
        notes.append(
            "the clock was set back: earlier entries have later timestamps, and this is the last state at that time"
        )
    if state.gap:
        notes.append(f"{state.gap}: changes in that period are unknown")
    if unknown:
        notes.append(unknown)
    return "".join(f"# {note}\n" for note in notes)


def _report(state: StoredPast, status: Status, template: str) -> str:
    document: dict[str, Any] = report(status, Counters())
    document["AsOf"] = {
        "AskedMS": state.requested_ms,
        "LearntMS": state.entry_ms,
        "Entry": state.number,
        "ClockWasSetBack": state.is_stepped,
        "Gap": state.gap,
    }
    return render(template, document, OPTIONAL) if template else json.dumps(document, indent=4)
