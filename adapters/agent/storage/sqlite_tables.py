"""SQLite helpers for the journal and the history: compatibility with SQLite 3.31 and later, and row type checks.

Existing files may have `STRICT` tables, which enforce column types and require SQLite 3.37. Their rows are stored as in
any other table, so an older SQLite can read them once the `STRICT` keyword is removed from the schema.
"""

import sqlite3
from pathlib import Path
from typing import Any

BUSY_S = 2.0
"""How long to wait if another program has a transaction open on the file."""
STRICT_SINCE = (3, 37)
"""The first version of SQLite with `STRICT` tables."""


def without_strict(statement: str) -> str:
    """Remove `STRICT` from a statement that creates a table, so that every SQLite accepts it."""
    head, mark, options = statement.rpartition(")")
    return head + mark + options.replace(" STRICT,", "").replace(" STRICT", "")


def ignore_strict(path: Path, application_id: int) -> None:
    """Remove `STRICT` from a file's schema if this SQLite does not support it. Call this before opening the file.

    Raises: sqlite3.Error.
    """
    if sqlite3.sqlite_version_info >= STRICT_SINCE:
        return
    # This needs a separate connection: SQLite keeps the table definitions that this one has read before the change.
    database = sqlite3.connect(path, timeout=BUSY_S, isolation_level=None)
    try:
        # Without this setting, SQLite refuses a file that contains a statement it does not understand.
        database.execute("PRAGMA writable_schema = ON")
        if database.execute("PRAGMA application_id").fetchone()[0] == application_id:
            database.execute(
                "UPDATE sqlite_master SET sql = replace(replace(sql, ' STRICT,', ''), ' STRICT', '') "
                "WHERE type = 'table' AND sql LIKE '% STRICT%'"
            )
    finally:
        database.close()


def is_typed(row: tuple[Any, ...], *kinds: type | tuple[type, ...]) -> bool:
    """Return whether the values of a row have these types. In a damaged file they may have others."""
    return len(row) == len(kinds) and all(isinstance(value, kind) for value, kind in zip(row, kinds, strict=True))


def typed(row: tuple[Any, ...], *kinds: type | tuple[type, ...]) -> tuple[Any, ...]:
    """Return the row if its values have these types. Raises: sqlite3.DatabaseError otherwise."""
    if not is_typed(row, *kinds):
        raise sqlite3.DatabaseError("a row contains values of unexpected types")
    return row
