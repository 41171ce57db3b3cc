"""Reads the storage of services from a host's file that 0.16.0 or older has written, whose first line lacks it."""

lazy import yaml

from core.containers.description import ClaimedService, Declaration

FILE_SIZE_MAX = 256 * 1024
"""In bytes; the part that is read is far smaller in the largest project that fits into a fact."""
END = b"\nservices:"
"""The overrides that follow are not needed."""


def older_claims(declaration: Declaration, text: bytes) -> tuple[ClaimedService, ...]:
    """Return the claims of generation 0; none if the text is damaged, which leaves their storage unknown."""
    here = [name for name in declaration.with_data if f"{name} {declaration.host}" in declaration.placement]
    if not here:
        return ()
    try:
        applied = yaml.load(text.partition(END)[0], yaml.BaseLoader)["x-weave-host"]
        peer = _text(applied.get("peers", {}).get(declaration.host, ""))
        return tuple(
            ClaimedService(service, peer, storage=tuple(map(_text, applied["data"][service].get("storage", ()))))
            for service in here
        )
    except yaml.YAMLError, AttributeError, KeyError, TypeError, ValueError, RecursionError:
        return ()


def _text(value: object) -> str:
    """Undo the escaping for Compose. Raises: TypeError, or ValueError for a lone surrogate."""
    if not isinstance(value, str):
        raise TypeError
    return value.encode().decode().replace("$$", "$")
