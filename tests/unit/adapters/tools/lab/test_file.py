"""Tests parsing of `weave lab` files: the result is a validated topology, or an error with its location."""

import pytest

from adapters.tools.lab.file import Container, Host, LabError, Link, load, parse
from tests.unit.adapters.tools.lab.line_lab import LINE


def test_hosts_links_and_containers_are_parsed() -> None:
    lab = parse(LINE)
    assert lab.name == "line"
    assert lab.hosts == (
        Host("A", ("--no-dns", "--port", "7000"), ("B",)),
        Host("B", ("--no-dns",), ()),
        Host("C", None, ("B",)),
    )
    assert lab.links == (Link("A", "B", "10ms", "1.5mbit", "0.5%"), Link("C", "B"))
    assert lab.containers == (Container("A", "a1", ("10.2.1.1/24", "net:default"), True),)


def test_names_option_is_a_boolean_that_defaults_to_false() -> None:
    assert not parse(LINE).names
    assert parse(LINE.replace('name = "line"', 'name = "line"\nnames = true')).names
    with pytest.raises(LabError, match="names is 1; it must be true or false"):
        parse(LINE.replace('name = "line"', 'name = "line"\nnames = 1'))


HEAD = '[lab]\nname = "x"\n[[host]]\nname = "A"\n[[host]]\nname = "B"\n'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[lab", "not valid TOML"),
        (f"a{'.a' * 99} = 1", "a dotted key has more than 16 parts"),
        ('[lab]\nname = "x"', "at least one"),
        ('[[host]]\nname = "A"', r"\[lab\]: name is None"),
        ('[lab]\nname = "x.y"\n[[host]]\nname = "A"', "name is 'x.y'"),
        ('[lab]\nname = "x"\n[[host]]\nname = "a-b"', "1 to 12 letters and digits"),
        ('[lab]\nname = "x"\n[[host]]\nname = "averylongname"', "1 to 12 letters and digits"),
        ("lab = 3", "must be a table"),
        ("host = 3\n" + '[lab]\nname = "x"', r"\[\[host\]\] tables"),
        (HEAD + '[[host]]\nname = "A"', "host A is defined twice"),
        (HEAD + 'colour = "red"', "unknown key colour; valid keys are name, launch, peers"),
        (HEAD + 'peers = ["A"]', "host B lists peer A, but no"),
        (HEAD + 'peers = ["Z"]', "no host Z; its hosts are A, B"),
        (HEAD + "peers = [3]", "list of strings"),
        (HEAD + "launch = true", "list of strings"),
        (HEAD + '[[link]]\na = "A"\nb = "Z"', "no host Z"),
        (HEAD + '[[link]]\na = "A"\nb = "A"', "linked to itself"),
        (HEAD + '[[link]]\na = "A"\nb = "B"\n[[link]]\na = "B"\nb = "A"', "link A – B is defined twice"),
        (HEAD + '[[link]]\na = "A"\nb = "B"\ndelay = "10"', "string such as"),
        (HEAD + '[[link]]\na = "A"\nb = "B"\nrate = 5', "string such as"),
        (HEAD + '[[link]]\na = "A"\nb = "B"\nloss = "101%"', "string such as"),
        (HEAD + '[[container]]\nhost = "Z"\nname = "c"', "no host Z"),
        (HEAD + '[[container]]\nhost = "A"\nname = "c.d"', "name is 'c.d'"),
        (HEAD + '[[container]]\nhost = "A"\nname = "c"\nattach = 1', "true or false"),
        (HEAD + 'launch = false\n[[container]]\nhost = "B"\nname = "c"\nattach = true', "launch = false"),
    ],
)
def test_invalid_lab_file_error_names_the_cause(text: str, message: str) -> None:
    with pytest.raises(LabError, match=message):
        parse(text)


def test_missing_lab_file_error_includes_the_path(tmp_path) -> None:  # type: ignore[no-untyped-def]
    with pytest.raises(LabError, match=r"none\.toml cannot be read"):
        load(tmp_path / "none.toml")
