"""Parses TOML with limits on dotted keys, so that a small file cannot take gigabytes.

`tomllib` keeps every prefix of a dotted key, so its memory grows with the square of the key's parts. Each part also
costs about a kilobyte, and that adds up over the lines of a file.
"""

import re
import tomllib
from typing import Any

KEY_PARTS_MAX = 16
"""The deepest keys of containerd's configuration have about seven parts."""
DOTS_MAX = 20_000
"""The limit for a whole file, outside strings and comments. It leaves several for each row of the largest lab."""
STRING_OR_COMMENT = re.compile(
    r"""
      "{3} (?: [^"\\] | \\. | "(?!"") )*+ "{0,5}
    | '{3} (?: [^'] | '(?!'') )*+ '{0,5}
    | " (?: [^"\\\n] | \\. )*+ "?
    | ' [^'\n]*+ '?
    | \# [^\n]*+
    """,
    re.VERBOSE | re.DOTALL,
)
"""The closing quotes are optional, so that no text is scanned twice."""
LONG_KEY = re.compile(rf"(?:\.[^.=,\n]*+){{{KEY_PARTS_MAX}}}")


def parse_toml(text: str) -> dict[str, Any]:  # arbitrary TOML
    """Return the root table of a document. Raises: ValueError; RecursionError if values are nested too deeply."""
    syntax = STRING_OR_COMMENT.sub("", text)
    if LONG_KEY.search(syntax):
        raise ValueError(f"a dotted key has more than {KEY_PARTS_MAX} parts")
    if syntax.count(".") > DOTS_MAX:
        raise ValueError(f"its keys and numbers have more than {DOTS_MAX} dots")
    return tomllib.loads(text)
