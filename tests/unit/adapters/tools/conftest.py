"""The fixtures that the tools' tests share with those of the `weave` command."""

from tests.unit.adapters.command.conftest import fake_host as fake_host
