"""Tests the validation and completion of domain names."""

import pytest

from core.dns.fqdn import InvalidDnsName, absolute, problem_of

DOMAIN = "weave.local."


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("Web", "Web.weave.local."),
        ("web.", "web.weave.local."),
        ("web.WEAVE.local", "web.WEAVE.local."),
        ("_http._tcp.web.weave.local.", "_http._tcp.web.weave.local."),
        ("a" * 63, f"{'a' * 63}.weave.local."),
    ],
)
def test_name_is_completed_and_keeps_its_case(text: str, name: str) -> None:
    assert absolute(text, DOMAIN) == name


@pytest.mark.parametrize("text", ["", "-web", "web-", "a" * 64, "a..weave.local", "wéb", "web\n", "*.weave.local"])
def test_invalid_label_is_rejected(text: str) -> None:
    with pytest.raises(InvalidDnsName, match="is not a valid DNS name"):
        absolute(text, DOMAIN)


@pytest.mark.parametrize("text", ["weave.local", "web.notweave.local", "web.weave.local.example"])
def test_name_that_only_resembles_the_domain_is_rejected(text: str) -> None:
    with pytest.raises(InvalidDnsName, match="is not in the domain"):
        absolute(text, DOMAIN)


def test_name_may_have_252_characters_without_its_final_dot() -> None:
    longest = "a." * 125 + "bb."
    assert problem_of(longest) == ""
    assert "1 to 252 characters" in problem_of(f"a{longest}")
