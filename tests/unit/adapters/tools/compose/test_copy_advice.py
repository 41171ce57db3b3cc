"""What `weave compose-up` advises when it refuses a move."""

from dataclasses import replace

import pytest

from adapters.tools.compose.situation import Replica
from tests.unit.adapters.tools.compose.situations import HOSTS, NAMED, after, bind, here, on, plan, shop


def advice(words: str, *project: object, **situation: object) -> str:
    (risk,) = plan(words, *project, **situation).risks
    return "\n".join(risk.advice)


def test_every_host_names_the_option_and_the_host_on_which_to_use_it() -> None:
    assert "repeat this command with --send-to b:DIRECTORY" in advice("b=db a", **here())
    assert "on b with --send-to a:DIRECTORY" in advice("a", **on("b"))
    assert "on b with --send-to c:DIRECTORY" in advice("c=db a", **on("b"))


def test_after_down_the_source_is_told_to_send_and_that_an_anonymous_volume_is_detached() -> None:
    project = shop(db={"volumes": [NAMED, {"type": "volume", "target": "/cache"}]})
    text = advice("b=db a", project, **after("a", project))
    assert "repeat this command with --send-to" in text
    assert "leaves out the anonymous volume at /cache" in text


@pytest.mark.parametrize("words", ["a b", "b=db a"])
def test_only_a_refusal_about_a_path_suggests_a_read_only_mount(words: str) -> None:
    assert "only reads /srv/db, add :ro" in advice(words, shop(db=bind("/srv/db")), **here(path="/srv/db"))
    assert ":ro" not in advice(words, **here())


B_IS_DOWN = {"hosts": [replace(host, is_connected=host.name != "b") for host in HOSTS]}
TWO = {"replicas": {"db": [Replica(host, "shop-db-1", "ready") for host in "bc"]}}
WITHOUT_COPY = {
    "the data on b stays in use": ("b=db a", shop(), here() | on("b")),
    "on a stays there unused": ("b=db a", shop(), here() | on("b", state="unreachable")),
    "the data on a stays in use": ("a", shop(), here() | after("b=db a")),
    "place db only on the host that has it": ("a b", shop(), here()),
    "first place it on the one whose data you want": ("a", shop(), TWO),
    "Recover from a lost host": ("a", shop(), on("b", state="unreachable") | B_IS_DOWN),
}


@pytest.mark.parametrize("sentence", WITHOUT_COPY)
def test_no_copy_is_advised_unless_its_direction_is_certain(sentence: str) -> None:
    words, project, situation = WITHOUT_COPY[sentence]
    text = advice(words, project, **situation)
    assert sentence in text
    assert "--send-to" not in text
