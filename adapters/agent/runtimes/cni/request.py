"""Parses one CNI invocation: the environment and standard input that the plugin binary forwards to the agent.

The HTTP request body has one line `CNI_NAME=value` per variable, an empty line, and the plugin's standard input. For
netavark the variables are `COMMAND` and `NETNS`.

Source: CNI specification 1.1.0, section 2.
"""

import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from adapters.agent.runtimes.cni.versions import NEWEST, OLDEST, SUPPORTED

NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.\-]*")
"""The syntax of network names and container IDs in the specification."""
IFNAME_SIZE_MAX = 15
"""In bytes: IFNAMSIZ without the terminating zero."""
KEYS = (
    *("cniVersion", "name", "bridge", "isGateway", "ipMasq", "mtu", "args", "cni", "runtimeConfig", "mac"),
    *("ipam", "type", "subnet", "ips", "address", "gateway", "routes", "dst", "gw"),
    *("dns", "nameservers", "domain", "search", "servers", "searches", "options"),
    *("bandwidth", "ingressRate", "ingressBurst", "egressRate", "egressBurst"),
    *("prevResult", "interfaces", "interface", "sandbox", "cni.dev/valid-attachments", "containerID", "ifname"),
)
"""The keys that the plugin reads. Plugins written in Go match keys in any case, and runtimes rely on it: containerd
sends `IngressRate` and `Servers`."""

INCOMPATIBLE, UNSUPPORTED, BAD_VARIABLE, BAD_JSON, BAD_CONFIGURATION = 1, 2, 4, 6, 7
TRY_AGAIN, NOT_AVAILABLE = 11, 50
"""Error codes of the specification."""
REFUSED, DIFFERS = 100, 101
"""Plugin-specific error codes: the agent rejected the request; an interface differs from its expected state."""

FAILED = 422
"""The HTTP status of a failed invocation; the body is the CNI error object."""


class CniError(Exception):
    """An invocation failed, with a CNI error code and a message for users."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


@dataclass(frozen=True, slots=True)
class Call:
    """One invocation of the plugin."""

    command: str
    """`ADD`, `DEL` and so on."""
    variables: Mapping[str, str] = field(repr=False)
    """The `CNI_*` environment variables."""
    config: Mapping[str, Any]  # unvalidated; callers check each field that they use
    """The network configuration."""
    version: str
    """The configuration's `cniVersion`, which is always a supported one."""

    @property
    def network(self) -> str:
        """The name of the network."""
        return str(self.config.get("name", ""))

    @property
    def container(self) -> str:
        """The container ID. Raises: CniError."""
        return self._variable("CNI_CONTAINERID", NAME.fullmatch(self.variables.get("CNI_CONTAINERID", "")) is not None)

    @property
    def ifname(self) -> str:
        """The name of the interface inside the container. Raises: CniError."""
        name = self.variables.get("CNI_IFNAME", "")
        is_valid = 0 < len(name.encode()) <= IFNAME_SIZE_MAX and name not in (".", "..")
        return self._variable("CNI_IFNAME", is_valid and not any(char in "/:" or char.isspace() for char in name))

    @property
    def netns(self) -> str:
        """The path of the container's network namespace. Raises: CniError."""
        return self._variable("CNI_NETNS", self.variables.get("CNI_NETNS", "").startswith("/"))

    @property
    def arguments(self) -> dict[str, str]:
        """The key-value pairs in CNI_ARGS, such as the pod name."""
        pairs = (item.partition("=") for item in self.variables.get("CNI_ARGS", "").split(";"))
        return {name: value for name, equals, value in pairs if equals}

    def _variable(self, name: str, is_valid: bool) -> str:
        value = self.variables.get(name, "")
        if not is_valid:
            raise CniError(BAD_VARIABLE, f"invalid {name}: {value[:64]!r}" if value else f"{name} is missing")
        return value


def parse(body: bytes) -> Call:
    """Parse a request body from the plugin binary. Raises: CniError."""
    variables, config = split(body)
    command = variables.get("CNI_COMMAND", "")
    if not command:
        raise CniError(BAD_VARIABLE, "CNI_COMMAND is missing")
    document = read_object(config, KEYS)
    # Early configurations have no `cniVersion`.
    version = document.get("cniVersion") or OLDEST
    if version not in SUPPORTED:
        raise CniError(INCOMPATIBLE, f"CNI version {version!r} is not supported; use {OLDEST} to {NEWEST}")
    return Call(command, variables, document, version)


def split(body: bytes) -> tuple[dict[str, str], bytes]:
    """Split a request body into the environment variables and the standard input."""
    head, _, config = body.partition(b"\n\n")
    pairs = (line.partition("=") for line in head.decode(errors="replace").split("\n"))
    return {name: value for name, equals, value in pairs if equals}, config


def read_object(config: bytes, keys: Collection[str] = ()) -> dict[str, Any]:
    """Parse the plugin's standard input as a JSON object; `keys` match in any case. Raises: CniError."""
    spelling = {key.casefold(): key for key in keys}
    try:
        document = json.loads(
            config, object_pairs_hook=lambda pairs: {spelling.get(key.casefold(), key): value for key, value in pairs}
        )
    except (ValueError, RecursionError) as error:
        raise CniError(BAD_JSON, f"the configuration on standard input is not valid JSON: {error}") from error
    if not isinstance(document, dict):
        raise CniError(BAD_JSON, "the configuration on standard input must be a JSON object")
    return document


def response(is_success: bool, output: Mapping[str, Any] | None) -> web.Response:
    """Return the HTTP response for the plugin binary: success or failure, and the JSON to print, if any."""
    text = "" if output is None else json.dumps(output)
    return web.Response(status=200 if is_success else FAILED, text=text, content_type="application/json")
