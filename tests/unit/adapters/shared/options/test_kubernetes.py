"""Tests that the environment variables of Weave Net's Kubernetes add-on keep their meaning."""

from pathlib import Path

from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.kubernetes import KubernetesOptions, with_environment
from adapters.shared.options.settings import parse

ENV = {
    "HOSTNAME": "node-1",
    "IPALLOC_RANGE": "10.40.0.0/16",
    "IPALLOC_INIT": "consensus=7",
    "CONN_LIMIT": "100",
    "KUBE_PEERS": "10.0.0.1 10.0.0.2",
    "EXTRA_ARGS": "--log-level=debug --trusted-subnets=10.0.0.0/8",
    "WEAVE_MTU": "8000",
    "WEAVE_EXPOSE_IP": "10.40.0.1/16",
    "CHECKPOINT_DISABLE": "1",
}


def test_kubernetes_agent_reads_its_settings_from_the_environment(tmp_path: Path) -> None:
    args = with_environment(["--kubernetes", "--name=::1"], ENV)
    settings = parse(args, {**ENV, "WEAVE_DATA_DIR": str(tmp_path)})
    config = settings.config
    assert (config.nickname, config.is_node, config.mtu, config.connection_limit) == ("node-1", True, 8000, 100)
    assert (str(config.universe), config.seed.count) == ("10.40.0.0/16", 7)
    assert config.targets == ("10.0.0.1", "10.0.0.2")
    assert (config.dns, config.no_masq_local, config.trusted) == (False, True, ("10.0.0.0/8",))
    assert (settings.proxy, settings.of(PluginOptions), settings.level) == (None, None, "debug")
    assert (settings.metrics, settings.status, settings.http) == ("0.0.0.0:6782", "", "127.0.0.1:6784")
    options = settings.of(KubernetesOptions)
    assert options is not None
    assert (options.node, options.expose) == ("node-1", "10.40.0.1/16")


def test_environment_expansion_is_idempotent_and_explicit_options_win() -> None:
    once = with_environment(["--kubernetes", "--ipalloc-range=10.50.0.0/16"], ENV)
    assert with_environment(once, ENV) == once
    assert once.index("--ipalloc-range=10.40.0.0/16") < once.index("--ipalloc-range=10.50.0.0/16")


def test_add_on_variables_are_ignored_without_the_kubernetes_option(tmp_path: Path) -> None:
    assert with_environment(["--name=::1"], ENV) == ["--name=::1"]
    settings = parse(["--name=::1", "--proxy=false"], {"WEAVE_DATA_DIR": str(tmp_path)})
    assert settings.of(KubernetesOptions) is None
    assert not settings.config.is_node


def test_no_dns_and_no_masq_local_defaults_can_be_overridden_on_a_node() -> None:
    assert "--no-dns" in with_environment(["--kubernetes"], {})
    assert "--no-dns" not in with_environment(["--kubernetes"], {"EXTRA_ARGS": "--no-dns=false"})
    assert "--no-masq-local" not in with_environment(["--kubernetes"], {"NO_MASQ_LOCAL": "0"})
