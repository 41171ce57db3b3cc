"""The options of the Docker API proxy that its tests share."""

from adapters.shared.options.docker_proxy import ProxyOptions

OPTIONS = ProxyOptions(
    docker="unix:///d",
    listen=(),
    control="/c",
    shim="/s",
    bridge="nowhere0",
    dns_domain="",
    without_dns=True,
    multicast_route=True,
    rewrite_hosts=False,
    default_ipalloc=True,
    rewrite_inspect=False,
    hostname_label="",
    hostname_match="(.*)",
    hostname_replacement="$1",
    tls=None,
    tls_verify=False,
    docker_tls=None,
    docker_tls_verify=False,
)
