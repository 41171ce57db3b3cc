"""Tests how the agent finds and authenticates to the Kubernetes API server, by service account or kubeconfig."""

import json
import ssl
from pathlib import Path

import pytest

from adapters.agent.kubernetes.api_credentials import AccessError, ApiAccess, from_kubeconfig, from_service_account

CONFIG = {
    "current-context": "here",
    "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
    "clusters": [{"name": "c", "cluster": {"server": "https://10.0.0.1:6443/", "insecure-skip-tls-verify": True}}],
    "users": [{"name": "u", "user": {"token": "secret"}}],
}


def write_kubeconfig(directory: Path, text: str) -> str:
    path = directory / "config"
    path.write_text(text)
    return str(path)


@pytest.mark.parametrize(
    ("host", "url"), [("10.96.0.1", "https://10.96.0.1:443"), ("fd00::1", "https://[fd00::1]:443")]
)
def test_pod_uses_its_service_account_and_rereads_a_rotated_token(tmp_path: Path, host: str, url: str) -> None:
    access = from_service_account({"KUBERNETES_SERVICE_HOST": host}, str(tmp_path))
    assert access.url == url
    with pytest.raises(AccessError, match="token cannot be read"):
        access.headers()
    for token in ("one", "two"):
        (tmp_path / "token").write_text(f"{token}\n")
        assert access.headers() == {"Authorization": f"Bearer {token}"}
    (tmp_path / "ca.crt").write_text("none")
    with pytest.raises(AccessError, match=r"the certificates for https://.* are of no use"):
        access.context()


def test_x509_strict_mode_is_disabled_for_certificates_of_old_clusters(monkeypatch: pytest.MonkeyPatch) -> None:
    def as_since_python_3_13(cadata: str | None) -> ssl.SSLContext:
        strict_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        strict_context.verify_flags |= ssl.VERIFY_X509_STRICT
        return strict_context

    monkeypatch.setattr(ssl, "create_default_context", as_since_python_3_13)
    context = ApiAccess("https://10.0.0.1:6443").context()
    assert context is not None
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT, "strict mode requires key identifiers"


def test_error_outside_a_pod_suggests_the_kubeconfig_option() -> None:
    with pytest.raises(AccessError, match="name a kubeconfig with --kubeconfig"):
        from_service_account({})


def test_a_kubeconfig_is_read_as_json_and_as_yaml(tmp_path: Path) -> None:
    yaml = pytest.importorskip("yaml")
    for text in (json.dumps(CONFIG), yaml.safe_dump(CONFIG)):
        access = from_kubeconfig(write_kubeconfig(tmp_path, text))
        assert access.url == "https://10.0.0.1:6443"
        assert access.headers() == {"Authorization": "Bearer secret"}
        context = access.context()
        assert context is not None
        assert context.verify_mode is ssl.CERT_NONE
        assert access.context() is context, "the context is cached"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"users": []}, "has no user called 'u'"),
        ({"current-context": "there"}, "has no context called 'there'"),
        ({"clusters": [{"name": "c", "cluster": {}}]}, "has no server"),
        ({"users": [{"name": "u", "user": {"exec": {}}}]}, "logs in by a program"),
        ({"users": [{"name": "u", "user": {"client-key-data": "%"}}]}, "client-key-data is no base64"),
    ],
)
def test_invalid_kubeconfig_is_rejected_with_the_cause(tmp_path: Path, change: dict[str, object], message: str) -> None:
    with pytest.raises(AccessError, match=message):
        from_kubeconfig(write_kubeconfig(tmp_path, json.dumps({**CONFIG, **change})))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("head", ["", "# YAML\r\n"])
def test_kubeconfig_in_utf_16_or_with_a_bom_is_read(tmp_path: Path, encoding: str, head: str) -> None:
    (tmp_path / "config").write_text(head + json.dumps(CONFIG), encoding)
    assert from_kubeconfig(str(tmp_path / "config")).token == "secret"


@pytest.mark.parametrize("encoding", ["latin-1", "utf-16-be"])
def test_kubeconfig_in_another_encoding_is_refused_with_the_cause(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "config").write_text("# Büro\n" + json.dumps(CONFIG), encoding)
    with pytest.raises(AccessError, match="save it as UTF-8"):
        from_kubeconfig(str(tmp_path / "config"))
