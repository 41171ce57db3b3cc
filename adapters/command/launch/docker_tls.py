"""Checks before `weave launch` that weavenet's Docker API proxy can connect to a Docker daemon that listens on TCP.

The launch fails if the daemon is reachable, but its TLS settings do not match those of the proxy.
"""

import ssl
from http import HTTPStatus

from adapters.shared.command_line import Failure
from adapters.shared.docker.proxy import ProxyError, tls_contexts
from adapters.shared.docker.slow_requests import announced
from adapters.shared.http_client import exchange
from adapters.shared.options.docker_proxy import ProxyOptions

TIMEOUT_S = 5.0
PROXY_ADVICE = "pass --tlsverify with its files"
ADVICE = "set DOCKER_TLS_VERIFY and DOCKER_CERT_PATH so that 'docker version' works"


def check_tls(options: ProxyOptions | None) -> None:
    """Raise Failure if the daemon is reachable, but its TLS settings do not match the proxy's, or are unknown."""
    if options is not None and options.tls_problem:
        raise Failure(f"{options.tls_problem}; fix this, or {PROXY_ADVICE}, so that the Docker proxy can listen on TCP")
    if options is None or not options.listen or not options.docker.startswith("tcp://"):
        return
    try:
        _, context = tls_contexts(options)
        with announced(options.docker, "GET", TIMEOUT_S):
            status, _ = exchange(options.docker, "GET", "/_ping", timeout_s=TIMEOUT_S, context=context)
    except ProxyError as error:
        raise Failure(str(error)) from error
    except OSError as error:
        if isinstance(error, ConnectionRefusedError) or not isinstance(error, ssl.SSLError | ConnectionError):
            # The proxy waits for a daemon that starts later.
            return
        text = f"cannot connect to Docker at {options.docker} {'with' if options.docker_tls else 'without'} TLS"
        raise Failure(f"{text}: {error.strerror or error}; {ADVICE}") from error
    if status == HTTPStatus.BAD_REQUEST and context is None:
        raise Failure(f"Docker at {options.docker} requires TLS; {ADVICE}")
