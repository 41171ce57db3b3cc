"""Selects the environment of helper processes, which parse untrusted input and must not inherit secrets."""

from collections.abc import Mapping

VARIABLES = (
    *("PATH", "LANG", "LC_ALL", "LC_CTYPE", "TZ", "TMPDIR", "LD_LIBRARY_PATH"),
    *("PYTHONHOME", "PYTHONPATH", "PYTHONUSERBASE", "PYTHONNOUSERSITE", "HOME"),
    *("PYTHONDONTWRITEBYTECODE", "PYTHONPYCACHEPREFIX", "PYTHONUTF8"),
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "OPENSSL_CONF", "WEAVE_RUNTIME_DIR"),
)
"""What Python and its libraries need to run as in the agent, and what shows to which agent a process belongs."""


def helper_environment(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that a helper process gets."""
    return {name: env[name] for name in VARIABLES if name in env}
