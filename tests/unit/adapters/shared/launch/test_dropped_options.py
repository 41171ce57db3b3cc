"""A launch names the saved options and peers that it drops."""

import pytest

from adapters.shared.launch.dropped_options import dropped_warnings
from adapters.shared.saved_config import Launch


def launch_of(words: str) -> Launch:
    variables = dict(word.split("=") for word in words.split() if word.startswith("WEAVE_"))
    return Launch([word for word in words.split() if not word.startswith("WEAVE_")], [], variables, "/", False, False)


@pytest.mark.parametrize(
    ("before", "after", "defaults", "commands"),
    [
        ("--mtu 1300 host1", "host1 -mtu=1200", "", []),
        ("WEAVE_MTU=1300 --no-dns=false", "--mtu 1300", "", []),
        ("--mtu 1300 host1", "", "--mtu=1200 host1", []),
        ("--iprange=10.2.0.0/16 a b", "b", "", ["weave set --iprange=10.2.0.0/16", "weave connect a"]),
        ("WEAVE_PORT=7000 --no-dns", "--log-level debug", "", ["weave set --no-dns --port=7000"]),
        ("--container", "--no-dns", "", ["weave stop && weave launch --resume --no-dns --container"]),
    ],
)
def test_each_dropped_option_and_peer_comes_with_the_command_that_restores_it(
    before: str, after: str, defaults: str, commands: list[str]
) -> None:
    warnings = dropped_warnings(launch_of(before), launch_of(after), defaults.split(), {})
    assert [warning.partition("run: ")[2] for warning in warnings] == commands
