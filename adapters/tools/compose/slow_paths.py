"""Reads paths with a time limit, because any access to a share whose server is down blocks indefinitely.

Reads run in daemon threads, which are abandoned if they hang, and do not delay the command's exit.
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
IN_TURN_S = 0.5
"""How long one thread may read the paths in turn, before each gets its own. A thread costs more than a read."""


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
    deadline_s = time.monotonic() + limit_s

    def run(some: list[str]) -> None:
        try:
            for path in some:
                results[path] = read(path)
        except Exception as error:
            errors.append(error)

    def run_until(groups: list[list[str]], end_s: float) -> None:
        threads = [threading.Thread(target=run, args=(group,), daemon=True) for group in groups]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(max(0.0, end_s - time.monotonic()))

    run_until([paths], time.monotonic() + min(IN_TURN_S, limit_s / 2))
    if not errors:
        run_until([[path] for path in paths if path not in results], deadline_s)
    if errors:
        raise errors[0]
    return {path: results[path] for path in paths if path in results}
