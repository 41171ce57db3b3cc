"""Tests how `weave import` finds the systemd units that call Weave Net's script."""

import pytest

from adapters.tools.migration import units


@pytest.mark.parametrize(
    ("line", "commands"),
    [
        ("ExecStartPre=/usr/local/bin/weave launch --no-restart $PEERS", ["launch"]),
        ("ExecStop=-/opt/bin/weave stop", ["stop"]),
        ("ExecStartPost=weave --local attach web", ["attach"]),
        ("ExecStart=/bin/sh -c 'docker $(weave config) run web'", ["config"]),
        ("ExecStart=/usr/bin/env A=1 \\\n  weave expose", ["expose"]),
        ("ExecStart=/usr/bin/docker attach weave\nRequires=weave.service", []),
        ("ExecStart=/usr/bin/docker run --net=weave nginx", []),
        ("ExecStart=/usr/bin/docker run --net weave nginx", []),
        ("#ExecStop=weave stop", []),
    ],
)
def test_weave_commands_in_a_unit_are_recognised(line: str, commands: list[str]) -> None:
    assert units.commands_in(f"[Service]\n{line}\n") == commands
