"""Reads paths with a time limit, because any access to a share whose server is down blocks indefinitely.

Each read runs in a daemon thread, which is abandoned if it hangs, and does not delay the command's exit.
"""

import os
import threading
import time
from collections.abc import Callable, Iterable

from adapters.shared.command_line import Failure

OWN_S = 30.0
"""How long the project's own paths may take. A disk may have to spin up, or a share to be mounted on demand."""
FOREIGN_S = 2.0
"""How long the paths of other projects may delay the command."""


def read_own[Result](read: Callable[[str], Result], paths: Iterable[str]) -> dict[str, Result]:
    """Return the result for each path of the project. Raises: Failure if one hangs; OSError from `read`."""
    wanted = list(dict.fromkeys(paths))
    results = _read_all(read, wanted, OWN_S)
    if hung := ", ".join(path for path in wanted if path not in results):
        raise Failure(
            f"the project uses {hung}, which has not responded for {OWN_S:g} s: check that disk or network share, "
            "and repeat this command"
        )
    return results


def real_paths(paths: Iterable[str]) -> dict[str, str]:
    """Return each path of any project without symbolic links. One that hangs is returned as it is."""
    unresolved = {path: path for path in paths if path}
    return unresolved | _read_all(os.path.realpath, list(unresolved), FOREIGN_S)


def _read_all[Result](read: Callable[[str], Result], paths: list[str], limit_s: float) -> dict[str, Result]:
    results: dict[str, Result] = {}
    errors: list[Exception] = []

    def run(path: str) -> None:
        try:
            results[path] = read(path)
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=run, args=(path,), daemon=True) for path in paths]
    for thread in threads:
        thread.start()
    deadline_s = time.monotonic() + limit_s
    for thread in threads:
        thread.join(max(0.0, deadline_s - time.monotonic()))
    if errors:
        raise errors[0]
    return {path: results[path] for path in paths if path in results}
