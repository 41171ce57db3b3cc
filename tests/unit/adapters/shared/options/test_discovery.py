"""Tests the option `--share-labels`."""

import argparse
from pathlib import Path

import pytest

from adapters.shared.options.discovery import Discovery, DiscoveryOptions
from adapters.shared.options.feature_context import FeatureContext
from adapters.shared.options.values import SettingsError
from tests.unit.core.playbook import config


def read(*args: str) -> DiscoveryOptions | None:
    parser, feature = argparse.ArgumentParser(), Discovery()
    feature.add_options(parser)
    return feature.read_options(
        parser.parse_args(args), {}, FeatureContext(config(), Path("/run/weave"), Path(), "info")
    )


def test_prefixes_may_be_repeated_or_listed() -> None:
    options = read("--share-labels", "traefik.,caddy", "--share-labels=prometheus.")
    assert options == DiscoveryOptions(("traefik.", "caddy", "prometheus."), Path("/run/weave-discovery/docker.sock"))


@pytest.mark.parametrize("args", [(), ("--share-labels=",), ("--share-labels=,",)])
def test_no_prefix_shares_nothing(args: tuple[str, ...]) -> None:
    assert read(*args) is None


def test_pattern_is_refused() -> None:
    with pytest.raises(SettingsError, match="beginning of a key"):
        read("--share-labels", "traefik.*")
