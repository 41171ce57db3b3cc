"""Tests the annotations of code blocks in the documentation: each block either runs or is marked as not run."""

import re
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS, ROOT
from tests.docs.examples import FENCE, examples, output_matches

pytestmark = pytest.mark.quick
HOST = r"\b(?:host\d|home\d|vps\d?|laptop)\b"
PAGE = """
# A page

<!-- first: ip netns add shop -->
<!-- first on host2: weave launch host1 -->
```sh
weave attach shop
```

It prints the address:

<!-- varies: \\d+$ -->
```text
10.32.0.1
```

<!-- not run: it takes
     a second version -->
```sh
weave upgrade
```

1. A step:

   <!-- fails -->
   <!-- terminal -->
   ```sh host2 host3
   weave stop
   ```

```toml lab.toml host3
[lab]
```
"""


def test_block_annotations_set_hosts_setup_commands_and_expected_output() -> None:
    attach, stop, file = examples(PAGE, "host1")
    assert (attach.locations, attach.text, attach.expected_output) == (("host1",), "weave attach shop\n", "10.32.0.1\n")
    assert (attach.varying, attach.fails, stop.fails, stop.on_terminal) == ((r"\d+$",), False, True, True)
    assert attach.setup == (("host1", "ip netns add shop"), ("host2", "weave launch host1"))
    assert (stop.locations, stop.text, stop.expected_output) == (("host2", "host3"), "weave stop\n", None)
    assert file.locations == ("host3",)
    assert "[lab]" in file.text


@pytest.mark.parametrize(
    ("block", "problem"),
    [
        ("```\nweave stop\n```\n", "line 3: a block needs a language"),
        ("```text\n10.32.0.1\n```\n", "line 3: there is no command that prints this"),
        ("    weave stop\n", "blocks are fenced"),
    ],
)
def test_block_that_is_neither_runnable_nor_marked_is_rejected(block: str, problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        examples(f"# A page\n\n{block}", "host1")


def test_output_comparison_ignores_only_times_ids_and_what_is_marked_as_varying() -> None:
    expected = "64 bytes from 10.32.0.1: time=0.1 ms\n7a:9f:e4:2b:00:01(host1)  fastdp  mtu=1376\n"
    actual = "64 bytes from 10.32.0.1: time=22 ms\n\n02:00:00:00:00:07(host1) sleeve mtu=1376\n"
    varying = ("fastdp|sleeve",)
    assert output_matches(actual, expected, varying)
    assert not output_matches(actual, expected)
    assert not output_matches(actual.replace("1376", "1276"), expected, varying)
    assert not output_matches(f"{actual}one more line\n", expected, varying)


def test_an_excerpt_needs_all_of_its_lines_in_their_order() -> None:
    page = "# A page\n\n## Update\n\n<!-- once -->\n```sh\ndeploy\n```\n\n<!-- excerpt -->\n```text\none\ntwo\n```\n"
    (example,) = examples(page, "host1")
    assert (example.section, example.runs_once) == ("Update", True)
    assert example.matches("pulling\none\npulling\ntwo\ndone")
    assert not example.matches("two\none")
    assert not example.matches("one\ntwo and more")


@pytest.mark.parametrize("page", [ROOT / "README.md", *sorted(DOCS.glob("*/*.md"))], ids=lambda page: page.stem)
def test_no_block_shows_a_wildcard_or_hides_a_failure(page: Path) -> None:
    """An ellipsis after a comma is the syntax for a list."""
    blocks = FENCE.findall(page.read_text("utf-8"))
    assert [text for _, _, text in blocks if re.search(r"(?<!,)…|\|\| true", text)] == []


@pytest.mark.parametrize("page", [ROOT / "README.md", *sorted(DOCS.glob("*/*.md"))], ids=lambda page: page.stem)
def test_blocks_show_their_hosts_on_a_page_with_several(page: Path) -> None:
    """Neither GitHub nor the site renders the words after a block's language."""
    blocks = [
        (re.findall(HOST, info), text.partition("\n")[0]) for _, info, text in FENCE.findall(page.read_text("utf-8"))
    ]
    if any(hosts not in ([], ["host1"]) for hosts, _ in blocks):
        shown = [(hosts, re.findall(HOST, line.partition(" on ")[2]) if "# " in line else []) for hosts, line in blocks]
        assert [hosts for hosts, named in shown if hosts and hosts != named] == []
