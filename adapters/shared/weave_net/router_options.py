"""Parses the command line of a Weave Net router, and translates it into the arguments of `weave launch`.

Source: the flags in Weave Net's `prog/weaver/main.go`, and `launch` in its script.
"""

from collections.abc import Callable, Iterator, Sequence

from adapters.shared.command_line import Failure
from adapters.shared.options.dns import RESOLV_CONF
from adapters.shared.options.docker_proxy import TLS_FILES
from adapters.shared.options.go_flags import FALSE
from adapters.shared.weave_net.report import OldReport
from core.config import WEAVE_NET
from core.types import Address, address_text

FLAGS = (
    *("resume", "expect-npc", "pkt-debug", "no-discovery", "no-dns", "no-fastdp", "no-bridged-fastdp", "awsvpc"),
    *("plugin", "plugin-v2", "plugin-v2-multicast", "no-masq-local", "proxy", "rewrite-inspect", "no-default-ipalloc"),
    *("no-rewrite-hosts", "tls", "tlsverify", "without-dns", "no-multicast-route"),
)
"""The options without a value."""
UNSUPPORTED = {
    "awsvpc": "weavenet does not write the routes of an AWS VPC",
    "no-bridged-fastdp": "its containers are attached to Open vSwitch directly, and cannot be adopted",
    "expect-npc": "it is the add-on of a Kubernetes cluster, which packaging/kubernetes/migrate.py migrates",
    "plugin-v2": "it is the managed plugin of a swarm",
}
DROPPED = (
    *("host-root", "datapath", "db-prefix", "proc-path", "bufsz", "profile", "min-protocol-version", "pkt-debug"),
    *("token", "advertise-address", "peer-discovery-url", "resume", "password"),
    *("name", "nickname", "ipalloc-init", "mtu", "proxy", "plugin"),
)
"""Options that mean nothing to weavenet, and those that are taken from the router's present state instead."""
PROXY = (
    *("H", "hostname-from-label", "hostname-match", "hostname-replacement", "rewrite-inspect", "no-default-ipalloc"),
    *("no-rewrite-hosts", "without-dns", "no-multicast-route", "tls", "tlsverify", *TLS_FILES, "no-detect-tls"),
    *("proxy", "plugin"),
)
PATHS = (*TLS_FILES, "resolv-conf")


class RouterOptions:
    """The options of a router, without their dashes."""

    def __init__(self, arguments: Sequence[str]) -> None:
        self.pairs: list[tuple[str, str]] = []
        self.peers: list[str] = []
        remaining = iter(arguments)
        for arg in remaining:
            name, equals, value = arg.lstrip("-").partition("=")
            if not arg.startswith("-"):
                self.peers.append(arg)
            elif name:
                self.pairs.append((name, value if equals else "true" if name in FLAGS else next(remaining, "")))

    def value(self, name: str, default: str = "") -> str:
        """Return the value of an option; the last one counts."""
        return dict(self.pairs).get(name, default)

    def is_set(self, flag: str) -> bool:
        """Return whether a flag is on."""
        return self.value(flag, "false") not in FALSE

    def arguments(self) -> list[str]:
        """Return the options for another router."""
        return [_option(name, value) for name, value in self.pairs]

    def check(self, allowed: str = "") -> None:
        """Refuse a router that cannot be migrated, apart from the flag `allowed`. Raises: Failure."""
        for flag, why in UNSUPPORTED.items():
            if flag != allowed and self.is_set(flag):
                raise Failure(f"Weave Net runs with --{flag} and cannot be migrated live: {why}. Nothing was changed")

    def of_proxy(self, host_path: Callable[[str], str]) -> list[str]:
        """Return those of the translated options that concern the Docker proxy and plugin; no report has them."""
        return [arg for arg in self.translated(host_path, ()) if arg.lstrip("-").partition("=")[0] in PROXY]

    def translated(self, host_path: Callable[[str], str], default_dns: Sequence[str]) -> Iterator[str]:
        """Yield the options of `weave launch` with the same effect.

        `default_dns` are the addresses on which weavenet's DNS server listens anyway. Naming one would keep the agent
        from starting before Docker has created its bridge.
        """
        for name, values in self.pairs:
            value = host_path(values) if name in PATHS else values
            is_default = (name, value) == ("resolv-conf", RESOLV_CONF) or (
                name == "dns-listen-address" and value in default_dns
            )
            if name in FLAGS and name not in DROPPED and self.is_set(name):
                yield f"--{name}"
            elif name not in (*FLAGS, *DROPPED) and not is_default:
                yield _option(name, value)
        for name in ("proxy", "plugin"):
            yield f"--{name}={str(self.is_set(name)).lower()}"
        has_tcp = any(name == "H" and value.startswith("tcp://") for name, value in self.pairs)
        if has_tcp and not (self.is_set("tls") or self.is_set("tlsverify")):
            # Weave Net's script has already run TLS detection, or detection was disabled.
            yield "--no-detect-tls"


def identity_options(report: OldReport) -> list[str]:
    """Return the options with which an agent continues as the same peer, with the same address ranges."""
    ranges = ",".join(f"{address_text(Address(lo))}-{address_text(Address(hi - 1))}" for lo, hi in report.ranges)
    seed = f"{WEAVE_NET}={ranges}" if ranges else WEAVE_NET
    if report.universe and not report.has_ring:
        seed = f"consensus={len(report.peers) or 1}"
    return ["--name", report.name, "--nickname", report.nickname, "--ipalloc-init", seed]


def _option(name: str, value: str) -> str:
    return f"{'-' if name == 'H' else '--'}{name}={value}"
