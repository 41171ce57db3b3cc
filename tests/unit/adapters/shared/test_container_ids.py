"""Tests the shortening of container IDs in messages."""

import pytest

from adapters.shared.container_ids import with_short_ids


def test_every_full_id_is_shortened_as_docker_does() -> None:
    assert with_short_ids(f"{'ab' * 32}:80, endpoint-{'01' * 32}") == "abababababab:80, endpoint-010101010101"


@pytest.mark.parametrize("text", ["a" * 63, "g" * 64, "A" * 64])
def test_other_long_words_are_kept(text: str) -> None:
    assert with_short_ids(text) == text
