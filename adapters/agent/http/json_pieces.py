"""Encodes large JSON documents on a worker thread without stopping the event loop.

The standard library's encoder holds the GIL until it returns, so it is called for one part of a document at a time.
"""

from json import JSONEncoder

SPACED = JSONEncoder()
COMPACT = JSONEncoder(separators=(",", ":"))


def json_in_pieces(value: object, depth: int = 1, encoder: JSONEncoder = SPACED) -> str:
    """Return `encoder.encode(value)`, encoding each value at `depth` separately. The keys above it must be strings."""
    if depth and isinstance(value, dict):
        members = (
            encoder.encode(key) + encoder.key_separator + json_in_pieces(item, depth - 1, encoder)
            for key, item in value.items()
        )
        return "{" + encoder.item_separator.join(members) + "}"
    if depth and isinstance(value, list):
        return "[" + encoder.item_separator.join(json_in_pieces(item, depth - 1, encoder) for item in value) + "]"
    return encoder.encode(value)
