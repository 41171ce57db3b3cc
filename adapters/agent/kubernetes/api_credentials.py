"""Finds the cluster's API server and the credentials for it.

In a pod, the credentials are those of the mounted service account; elsewhere they come from a kubeconfig file. Tokens
and certificates are rotated while the agent runs, so their files are read again for every request.
"""

import base64
import binascii
import hashlib
import json
import os
import ssl
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

lazy import yaml

from adapters.agent.part import StartError
from adapters.shared.input_files import read_bytes, read_text
from adapters.shared.options.kubernetes import KubernetesOptions
from core.formats.parse_errors import not_text
from core.types import address_of

SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
FILE_SIZE_MAX = 1024 * 1024
"""The maximum size of a kubeconfig, token or certificate in bytes."""


class AccessError(StartError):
    """The API server's address or credentials are unusable; the message says why and what to do."""


@dataclass(slots=True)
class ApiAccess:
    """An API server, and the credentials for it."""

    url: str
    """Without a trailing slash."""
    token_file: str = ""
    token: str = ""
    """Used if there is no file."""
    ca_file: str = ""
    ca: str = ""
    """The CA certificates as PEM, used if there is no file; empty for the system trust store."""
    certificate: tuple[str, str] = ("", "")
    """Files with the client's certificate and key; empty for none."""
    certificate_data: tuple[str, str] = ("", "")
    """The same as PEM, used if there are no files."""
    server_name: str = ""
    """The name in the server's certificate, if it differs from the URL's host."""
    is_verified: bool = True
    """Whether the server's certificate is verified against the CA."""
    _context: tuple[tuple[str, ...], ssl.SSLContext] | None = field(default=None, repr=False)

    def headers(self) -> dict[str, str]:
        """Return the authentication headers. Raises: AccessError."""
        token = _read(self.token_file).strip() if self.token_file else self.token
        if not token:
            return {}
        if not token.isascii() or not token.isprintable():
            raise AccessError(f"{self.token_file or 'the kubeconfig'} has no token, but other characters")
        return {"Authorization": f"Bearer {token}"}

    def fingerprint(self) -> str:
        """Return a hash of the URL and the CA; empty if the CA cannot be read. Other clusters have another one."""
        try:
            ca = _read(self.ca_file) if self.ca_file else self.ca
        except AccessError:
            # Every request fails with the same error, and reports it.
            return ""
        return hashlib.sha256(f"{self.url} {ca}".encode(errors="replace")).hexdigest()

    def context(self) -> ssl.SSLContext | None:
        """Return a TLS context with the current certificates; None for plain HTTP. Raises: AccessError."""
        if not self.url.startswith("https:"):
            return None
        ca = _read(self.ca_file) if self.ca_file else self.ca
        pair = [_read(file) if file else "" for file in self.certificate]
        texts = (ca, *(loaded or data for loaded, data in zip(pair, self.certificate_data, strict=True)))
        if self._context is None or self._context[0] != texts:
            try:
                self._context = texts, _context(*texts, is_verified=self.is_verified)
            except (OSError, ValueError) as error:
                # `ssl.SSLError` is a subclass of `OSError`.
                raise AccessError(f"the certificates for {self.url} are of no use: {error}") from error
        return self._context[1]


def load_api_access(options: KubernetesOptions, env: Mapping[str, str]) -> ApiAccess:
    """Return the API server of a node, from its kubeconfig or its service account. Raises: AccessError."""
    return from_kubeconfig(options.kubeconfig) if options.kubeconfig else from_service_account(env)


def from_service_account(env: Mapping[str, str], directory: str = SERVICE_ACCOUNT) -> ApiAccess:
    """Return the credentials of the service account that kubelet mounts into pods. Raises: AccessError."""
    host, port = env.get("KUBERNETES_SERVICE_HOST", ""), env.get("KUBERNETES_SERVICE_PORT") or "443"
    if not host:
        raise AccessError(
            "KUBERNETES_SERVICE_HOST is not set, so this is no pod of Kubernetes: run the agent by its manifest, or "
            "name a kubeconfig with --kubeconfig"
        )
    return ApiAccess(
        url=f"https://{_bracketed(host)}:{port}", token_file=f"{directory}/token", ca_file=f"{directory}/ca.crt"
    )


def from_kubeconfig(path: str) -> ApiAccess:
    """Return the server and credentials of a kubeconfig's current context. Raises: AccessError."""
    config = _parsed(path)
    context = _named(config, "contexts", "context", _text(config.get("current-context")), path)
    cluster = _named(config, "clusters", "cluster", _text(context.get("cluster")), path)
    user = _named(config, "users", "user", _text(context.get("user")), path)
    url = _text(cluster.get("server")).rstrip("/")
    if not url.startswith(("https://", "http://")):
        raise AccessError(f"{path}: the cluster has no server, as in https://10.0.0.1:6443")
    if "exec" in user or "auth-provider" in user:
        raise AccessError(f"{path}: its user logs in by a program; name one with a token or a certificate")
    beside = Path(path).parent

    def file(entry: Mapping[str, Any], name: str) -> str:
        value = _text(entry.get(name))
        return str(beside / value) if value else ""

    return ApiAccess(
        url=url,
        token_file=file(user, "tokenFile"),
        token=_text(user.get("token")),
        ca_file=file(cluster, "certificate-authority"),
        ca=_decoded(cluster, "certificate-authority-data", path),
        certificate=(file(user, "client-certificate"), file(user, "client-key")),
        certificate_data=(_decoded(user, "client-certificate-data", path), _decoded(user, "client-key-data", path)),
        server_name=_text(cluster.get("tls-server-name")),
        is_verified=cluster.get("insecure-skip-tls-verify") is not True,
    )


def _parsed(path: str) -> Mapping[str, Any]:
    try:
        data = read_bytes(Path(path), FILE_SIZE_MAX)
    except ValueError as error:
        raise AccessError(f"{path} {error}") from error
    try:
        # JSON is YAML, too, and needs no library.
        config = json.loads(data)
    except ValueError, RecursionError:
        try:
            config = yaml.safe_load(data)
        except yaml.reader.ReaderError as error:
            raise AccessError(f"{path} {not_text(error)}") from error
        except (yaml.YAMLError, ValueError, RecursionError) as error:
            raise AccessError(f"{path} is no kubeconfig: {error}") from error
    if not isinstance(config, dict):
        raise AccessError(f"{path} is no kubeconfig: it has no 'clusters'")
    return config


def _named(config: Mapping[str, Any], plural: str, kind: str, name: str, path: str) -> Mapping[str, Any]:
    """Return an entry of a kubeconfig by its name. Raises: AccessError."""
    entries = config.get(plural)
    for entry in entries if isinstance(entries, list) else ():
        if isinstance(entry, dict) and entry.get("name") == name and isinstance(entry.get(kind), dict):
            section: Mapping[str, Any] = entry[kind]
            return section
    raise AccessError(f"{path} has no {kind} called {name!r}")


def _decoded(entry: Mapping[str, Any], name: str, path: str) -> str:
    try:
        return base64.b64decode(_text(entry.get(name)), validate=True).decode("ascii")
    except (binascii.Error, ValueError) as error:
        raise AccessError(f"{path}: {name} is no base64 of a certificate or key: {error}") from error


def _text(value: object) -> str:
    return value if isinstance(value, str) else ""


def _read(path: str) -> str:
    try:
        return read_text(Path(path), FILE_SIZE_MAX)
    except ValueError as error:
        raise AccessError(str(error)) from error


def _context(ca: str, certificate: str, key: str, *, is_verified: bool) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=ca or None)
    # CAs created by kubeadm before 1.19 lack a key identifier, which Python requires by default.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if not is_verified:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if certificate and key:
        # OpenSSL reads these from files only.
        with tempfile.TemporaryDirectory() as directory:
            file = os.path.join(directory, "both")
            with open(os.open(file, os.O_CREAT | os.O_WRONLY, 0o600), "w", encoding="ascii") as both:
                both.write(f"{certificate}\n{key}\n")
            context.load_cert_chain(file)
    return context


def _bracketed(host: str) -> str:
    """Format a host for a URL, with brackets around an IPv6 address."""
    try:
        address_of(host)
    except ValueError:
        return host
    return f"[{host}]" if ":" in host else host
