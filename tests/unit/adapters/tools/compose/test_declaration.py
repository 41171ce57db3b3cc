"""Tests what `weave compose-up` tells the other hosts."""

import pytest

from adapters.tools.compose.declaration import digest_of
from adapters.tools.compose.project import COMPLETED, Project
from core.containers.description import Declaration
from tests.unit.adapters.tools.compose.situations import bind, plan, shop

FILE = b"services:\n  web:\n    image: web:${TAG}\n    ports: !reset []\n"


def test_a_declaration_has_names_but_no_paths_or_values() -> None:
    web = {"depends_on": {"job": {"condition": COMPLETED}}, "environment": {"PASSWORD": "secret"}}
    config = shop(db=bind("/srv/db"), web=web, job={}, spare={"scale": 0}, debug={}).config
    project = Project(config, active=["db", "web", "job", "spare"])
    assert plan("b=db a", project).contents.declaration == Declaration(
        "shop",
        host="a",
        words=("b=db", "a"),
        placement=("db b", "debug a", "job a", "spare a", "web a"),
        optional=("debug", "spare"),
        jobs=("job",),
        with_data=("db",),
        networks=("shop_default",),
        external_networks=(),
    )


@pytest.mark.parametrize(
    "text",
    [
        FILE.replace(b"}\n", b"}\t# pinned\n"),
        b"# A note\n" + FILE,
        FILE.replace(b"\n", b"\r\n"),
        b"\xef\xbb\xbf" + FILE,
        FILE.replace(b"web:${TAG}", b'"web:${TAG}"'),
    ],
)
def test_the_digest_ignores_how_a_file_was_saved(text: bytes) -> None:
    assert digest_of(text) == digest_of(FILE) != digest_of(FILE.replace(b"web:$", b"app:$"))
    assert len(digest_of(text)) == 4


@pytest.mark.parametrize("text", [b'{\n\t"services": {"web": {}}}', FILE + b"x-url: [http://a?b]\n", FILE + b"\xff"])
def test_an_edit_changes_the_digest_of_a_file_that_pyyaml_rejects(text: bytes) -> None:
    assert digest_of(text.replace(b"\n", b"\r\n")) == digest_of(text) != digest_of(text.replace(b"web", b"app"))
