"""Tests how the scopes of kernel dumps combine."""

from core.kernel.scope import EVERYTHING, HOST_SCOPE, NOTHING, Part


def test_dump_scopes_combine_as_a_union() -> None:
    first, second = Part(("a", "b")), Part(("b", "c"), has_host=True)
    assert first | second == Part(("a", "b", "c"), has_host=True)
    assert first | NOTHING == first
    assert first | EVERYTHING == EVERYTHING | first == EVERYTHING
    assert not NOTHING
    assert HOST_SCOPE
    assert EVERYTHING
