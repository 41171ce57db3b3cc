"""Runs the tool `nft`: lists tables, and executes scripts, each as one transaction. One call takes some 10 ms.

Scripts and output are JSON, except where JSON cannot express a rule. Some distributions build the tool without JSON
(Buildroot, Gentoo without a flag). It then exits with status 1 for `-j`, and `nft -V` prints `json: no`. That counts as
if the tool were missing.

Before it executes a script, nft reads the sets of all tables. Versions up to 1.1.1 crash on any set that was created by
1.1.2 or later (kubernetes/kubernetes#136786), and shipping a newer nft would crash the host's older one instead
(istio/istio#58492). But if a script ends with `list table`, nft 1.0.2 and later read only that table. So after a
crash, scripts are limited to their own table in this way. Source: `nft_cache_evaluate` in src/cache.c of nftables.
"""

from __future__ import annotations

import errno
import json
import os
import re
import signal
import subprocess
import threading
from typing import Any

from datapath.firewall import nftables_netlink

TIMEOUT_S = 10
"""Time limit for one call. The kernel answers within milliseconds, but may have to wait for locks of other programs."""
LACKING = (errno.ENOPKG, errno.EOPNOTSUPP, errno.EPROTONOSUPPORT, errno.EAFNOSUPPORT)
NO_TABLE = (errno.ENOENT, *LACKING)
"""Errors that mean that a table does not exist, also because the tool or the kernel's support is missing."""
ERRORS = (*LACKING, errno.EPERM, errno.EEXIST, errno.EBUSY, errno.ENOBUFS, errno.ENOENT, errno.EINVAL)
"""Errors that are recognised by their text in nft's output. Those that often follow from another error, such as a
missing table, come last."""
MESSAGE_MAX = 300
"""Characters of nft's error message that are passed on, because it repeats the whole script."""
ENVIRONMENT_PATH = "/usr/sbin:/sbin"
"""Directories of such tools, which the agent's own PATH may lack."""

WITHOUT_JSON = re.compile(r"^\s*json:\s*no\s*$", re.MULTILINE)
"""Matches a line in the output of `nft -V`. Source: src/main.c of nftables, 0.9.4 and later."""

FAMILY = "inet"
"""The family of all our tables."""
SCRATCH_TABLE = "weave-scratch"
"""An empty table that a script can be limited to. It exists only for a moment."""

Command = dict[str, dict[str, Any]]
Script = list[Command] | str
"""JSON commands, or text in nft's own language."""

_has_crashed = threading.Event()
"""Set once nft has crashed, so that it does not crash and dump core for every later script."""


class ToolError(OSError):
    """A tool has failed. Its own message explains that better than the error number."""


class ToolCrashError(ToolError):
    """A tool was killed by a signal."""


def environment() -> dict[str, str]:
    """Return the environment for tools, so that they are found and print errors in English."""
    return {"LC_ALL": "C", "PATH": f"{os.environ.get('PATH', '')}:{ENVIRONMENT_PATH}"}


def list_table(family: str, table: str) -> list[dict[str, Any]] | None:
    """Return the content of a table as JSON objects; None when there is no table.

    A table that nft crashes on has no objects, so its owner finds it incomplete and defines it again. Raises: OSError.
    """
    try:
        answer = run("-j", "list", "table", family, table)
    except ToolCrashError:
        return [] if nftables_netlink.has_table(family, table) else None
    except OSError as error:
        if error.errno in NO_TABLE:
            return None
        raise
    return items_of(answer)


def list_chains() -> list[dict[str, Any]]:
    """Return the chains of all tables as JSON objects, without their rules. Raises: OSError."""
    return [item["chain"] for item in items_of(run("-j", "list", "chains")) if "chain" in item]


def items_of(answer: str) -> list[dict[str, Any]]:
    """Return the objects in nft's JSON output. Raises: OSError (EPROTO) when it has an unknown form."""
    try:
        found = json.loads(answer)["nftables"]
    except (ValueError, LookupError, TypeError) as error:
        raise OSError(errno.EPROTO, f"cannot parse the output of nft: {answer[:MESSAGE_MAX]!r}") from error
    return [item for item in found if isinstance(item, dict)]


def remove_table(family: str, table: str) -> bool:
    """Remove a table with all that is in it; say whether it was there. Raises: OSError."""
    try:
        transact([{"delete": {"table": {"family": family, "name": table}}}])
    except ToolCrashError:
        return nftables_netlink.delete_table(family, table)
    except OSError as error:
        if error.errno in NO_TABLE:
            return False
        raise
    return True


def define_table(table: str, script: Script) -> None:
    """Execute a script that creates a table of ours or brings all of it up to date. Raises: OSError."""
    try:
        _run_limited(script, table)
    except ToolCrashError:
        # A newer nft has written this very table, for example from a saved ruleset. Replace it without reading it.
        _run_limited(_commands(script, ("add", table), ("delete", table)) + script, SCRATCH_TABLE)
        nftables_netlink.delete_table(FAMILY, SCRATCH_TABLE)


def change_table(table: str, script: Script) -> None:
    """Execute a script that adds or deletes elements in a table of ours. Raises: OSError; ENOENT without the table."""
    _run_limited(script, table)


def check(script: Script) -> None:
    """Check that nft and the kernel accept a script that defines a table. Changes nothing. Raises: OSError."""
    _run_limited(script, SCRATCH_TABLE, "--check")


def is_supported(script: Script) -> bool:
    """Return False if nft is missing, or the kernel lacks a feature that a script needs. Changes nothing.

    Raises: OSError for any other failure.
    """
    try:
        check(script)
    except OSError as error:
        if error.errno in NO_TABLE:
            return False
        raise
    return True


def transact(script: Script, *flags: str) -> None:
    """Execute a script as one transaction: all of it or nothing. Raises: OSError as `run` does."""
    run(*flags, *(() if isinstance(script, str) else ("-j",)), "-f", "-", script=script)


def match(left: dict[str, Any], right: Any, op: str = "==") -> dict[str, Any]:
    """Return the expression that compares two values."""
    return {"match": {"op": op, "left": left, "right": right}}


def run(*words: str, script: Script | None = None) -> str:
    """Run nft and return its output. `script` is a list of JSON commands, or text in nft's own language.

    Raises: OSError with the errno that nft names; ENOPKG without nft, and when it was built without JSON.
    """
    text = json.dumps({"nftables": script}) if isinstance(script, list) else script
    done = run_tool("nft", *words, text=text)
    if done.returncode == 0:
        return done.stdout
    said = " ".join(done.stderr.split())[:MESSAGE_MAX]
    number = next((number for number in ERRORS if os.strerror(number) in said), errno.EIO)
    if number == errno.EIO and "-j" in words and WITHOUT_JSON.search(run_tool("nft", "-V").stdout):
        raise OSError(
            errno.ENOPKG, "nft was built without JSON support: install an nftables package that has it (see 'nft -V')"
        )
    # OSError picks the subclass for these numbers, by which callers recognise them.
    raise (OSError if number in (errno.ENOENT, errno.EEXIST) else ToolError)(number, f"nft: {said}")


def run_tool(program: str, *words: str, text: str | None = None) -> subprocess.CompletedProcess[str]:
    """Run a tool and return its result.

    Raises: OSError; ENOPKG when it is not installed, EAGAIN when it hangs, ToolCrashError when a signal kills it.
    """
    try:
        done = subprocess.run(
            (program, *words),
            input=text,
            capture_output=True,
            encoding="utf-8",
            # Comments of others' rules may be in any encoding.
            errors="replace",
            env=environment(),
            timeout=TIMEOUT_S,
            check=False,
        )
    except FileNotFoundError as error:
        raise OSError(errno.ENOPKG, f"{program} is not installed") from error
    except subprocess.TimeoutExpired as error:
        raise ToolError(errno.EAGAIN, f"{program} timed out after {TIMEOUT_S} s") from error
    if done.returncode < 0:
        raise ToolCrashError(errno.ENOEXEC, f"{program} crashed: {signal.strsignal(-done.returncode)}")
    return done


def _commands(like: Script, *commands: tuple[str, str]) -> Any:  # a script of the same type as `like`
    """Return commands for whole tables, each given as verb and table, in the language of another script."""
    if isinstance(like, str):
        return "".join(f"\n{verb} table {FAMILY} {table}\n" for verb, table in commands)
    return [{verb: {"table": {"family": FAMILY, "name": table}}} for verb, table in commands]


def _run_limited(script: Script, table: str, *flags: str) -> None:
    """Run a script; if nft crashes, or has crashed before, let it read no other table than this one."""
    if not _has_crashed.is_set():
        try:
            transact(script, *flags)
            return
        except ToolCrashError:
            # nft reads the tables before it changes any, so nothing has happened.
            _has_crashed.set()
    creation = (("add", table),) if table == SCRATCH_TABLE else ()
    transact(script + _commands(script, *creation, ("list", table)), "--terse", *flags)
