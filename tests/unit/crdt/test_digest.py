"""Tests the summary by which two hosts find the streams in which their stores differ."""

from crdt.digest import BUCKET_COUNT, Digest, bucket_of
from crdt.fact import Origin

ANN, BOB = Origin("ann", 1), Origin("bob", 1)


def test_only_the_bucket_of_a_changed_stream_differs() -> None:
    ours = Digest()
    ours.change(ANN, 0, 7)
    theirs = ours.copy()
    theirs.change(BOB, 0, 9)
    assert ours.differing(theirs.buckets) == (bucket_of(BOB),)
    assert ours.root != theirs.root


def test_dropping_a_stream_restores_the_digest_even_after_an_overflow() -> None:
    digest, largest = Digest(), (1 << 64) - 1
    digest.change(ANN, 0, largest)
    before = digest.root
    digest.change(ANN, 0, largest)
    assert digest.root != before
    digest.change(ANN, largest, 0)
    assert digest.root == before


def test_buckets_that_a_peer_omits_count_as_different() -> None:
    assert Digest().differing([0] * (BUCKET_COUNT - 2)) == (BUCKET_COUNT - 2, BUCKET_COUNT - 1)
