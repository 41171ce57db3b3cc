"""Tests for which release a job counts."""

from dataclasses import replace

import pytest

from core.compose.job_releases import Mismatch, entries_of, last_release, mismatch_of, release_of
from core.containers.description import Declaration

OURS = release_of("compose.yaml", "2222", "shop:2")
DECLARED = Declaration("shop", "b", placement=("migrate b", "seed a"), jobs=("migrate", "seed"))


@pytest.mark.parametrize(
    ("file", "digest", "image", "expected"),
    [
        ("compose.yaml", "2222", "docker.io/library/shop:2", None),
        ("compose.yaml", "1111", "shop:2", Mismatch.FILE),
        ("compose.yaml", "2222", "shop:1", Mismatch.TAG),
        ("compose.yaml", "2222", "mirror:5000/shop:1", None),
        ("my own.yaml", "1111", "shop:2", None),
        ("my own.yaml", "1111", "shop", Mismatch.TAG),
    ],
)
def test_a_job_is_compared_by_the_file_and_the_tag_that_it_was_started_with(
    file: str, digest: str, image: str, expected: Mismatch | None
) -> None:
    entries = entries_of(DECLARED, DECLARED, {"migrate": release_of(file, digest, image)})
    assert mismatch_of(OURS, last_release("migrate", replace(DECLARED, job_releases=entries))) is expected


@pytest.mark.parametrize(("digest", "expected"), [("", None), ("2222", None), ("1111", Mismatch.FILE)])
@pytest.mark.parametrize("entries", [(), ("migrate", "migrate 1 2")])
def test_without_a_usable_entry_the_last_whole_run_counts(
    digest: str, entries: tuple[str, ...], expected: Mismatch | None
) -> None:
    declared = replace(DECLARED, file="compose.yaml", digest=digest, job_releases=entries)
    assert mismatch_of(OURS, last_release("migrate", declared)) is expected


def test_a_run_that_does_not_start_a_job_leaves_its_release() -> None:
    before = replace(DECLARED, file="compose.yaml", digest="1111")
    after = replace(before, digest="2222", job_releases=entries_of(DECLARED, before, {}))
    assert mismatch_of(OURS, last_release("migrate", after)) is Mismatch.FILE
    assert entries_of(replace(DECLARED, optional=("migrate",)), before, {}) == ()


NEW, OLD = f"shop@sha256:{'2' * 64}", f"shop@sha256:{'1' * 64}"


@pytest.mark.parametrize(
    ("pulled", "image", "theirs", "expected"),
    [
        ([NEW], "shop", [OLD], Mismatch.IMAGE),
        ([NEW], "shop", [OLD, f"docker.io/library/{NEW}"], None),
        ([OLD, NEW], "shop", [NEW], None),
        pytest.param([NEW], "shop", [], None, id="loaded from a file"),
        pytest.param([NEW], "shop", [f"mirror/{OLD}"], None, id="tagged from another repository"),
        pytest.param([NEW], "mirror/shop", [f"mirror/{OLD}"], None, id="overridden"),
        pytest.param([NEW], "shop", [f"shop@sha256:{digit * 64}" for digit in "34567"], None, id="too many digests"),
        pytest.param([], "shop", [OLD], None, id="not pulled here"),
    ],
)
def test_an_image_that_was_just_pulled_needs_a_job_from_the_same_image(
    pulled: list[str], image: str, theirs: list[str], expected: Mismatch | None
) -> None:
    entries = entries_of(DECLARED, DECLARED, {"migrate": release_of("my own.yaml", "2222", image, theirs)})
    ours = release_of("my own.yaml", "2222", "shop", pulled)
    assert mismatch_of(ours, last_release("migrate", replace(DECLARED, job_releases=entries))) is expected
