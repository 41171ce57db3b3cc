"""Tests which settings of the bridge are changed, with a fake `resolvectl`."""

import pytest

from adapters.shared.dns import systemd_resolved
from adapters.shared.dns.systemd_resolved import SERVER, Registration, reconcile

Settings = dict[str, tuple[str, ...]]


@pytest.fixture
def settings(monkeypatch: pytest.MonkeyPatch) -> Settings:
    """Return the link's settings, in the order in which they were first set."""
    settings: Settings = {}

    def resolvectl(name: str, bridge: str, *values: str) -> str:
        if name == "revert":
            settings.clear()
        elif values:
            settings[name] = values
        return f"Link 1 ({bridge}): {' '.join(settings.get(name, ()))}\n"

    monkeypatch.setattr(systemd_resolved, "_resolvectl", resolvectl)
    monkeypatch.setattr(systemd_resolved, "_index_of", lambda _: 1)
    monkeypatch.setattr(systemd_resolved, "is_available", lambda: True)
    return settings


def test_the_server_is_set_last_and_everything_is_reverted(settings: Settings) -> None:
    assert reconcile("weave", ["weave.local"]) is Registration.REGISTERED
    assert list(settings.items())[-2:] == [("domain", ("~weave.local",)), ("dns", (SERVER,))]
    assert (reconcile("weave", []), settings) == (Registration.NOT_WANTED, {})


def test_a_bridge_with_another_server_is_neither_changed_nor_reverted(settings: Settings) -> None:
    settings["dns"] = ("192.0.2.53",)
    assert reconcile("weave", ["weave.local"]) is Registration.OTHER_SERVER
    assert (reconcile("weave", []), settings) == (Registration.NOT_WANTED, {"dns": ("192.0.2.53",)})
