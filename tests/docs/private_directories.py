"""Shell commands for a test host's private directories, such as `/root`, which may contain this checkout."""

import shlex
from pathlib import Path

CHECKOUT = shlex.quote(str(Path(__file__).resolve().parents[2]))


def keeping_checkout(mounts: str) -> str:
    """Return a script that runs `mounts`, and mounts the checkout again if they hide it.

    That mount is read-only, so that no example can delete the checkout together with its own files.
    """
    return f"""
cd {CHECKOUT}
{mounts}
if [ ! {CHECKOUT} -ef . ]; then
    mkdir -p {CHECKOUT}
    mount --no-canonicalize -o bind,ro . {CHECKOUT}
fi
"""


def remove_contents(directory: str) -> str:
    """Return a command that removes `directory/*`, except for the entry that contains the checkout."""
    return f'for path in {directory}/*; do case {CHECKOUT}/ in "$path"/*) ;; *) rm -rf "$path" ;; esac; done'
