"""Sends requests to a real agent, and validates each response against `docs/reference/openapi.yaml`."""

import json
import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import jsonschema
import yaml

from datapath.netns import run_in
from tests.support.timeouts import TIMEOUT_S

REFERENCE = Path(__file__).parents[2] / "docs" / "reference"
SPEC = yaml.safe_load((REFERENCE / "openapi.yaml").read_text())


def get(netns: str, target: str, *, port: int = 6784, **path_parameters: object) -> tuple[int, Any]:
    """Return the status and the decoded body. `target` is a path of the OpenAPI file, with an optional query."""
    with closing(HTTPConnection("127.0.0.1", port)) as client:
        client.sock = run_in(netns, lambda: socket.create_connection(("127.0.0.1", port), TIMEOUT_S))
        client.request("GET", target.format(**path_parameters))
        response = client.getresponse()
        text, media_type = response.read().decode(), response.headers.get_content_type()
    return response.status, validated(target, response.status, media_type, text)


def validated(target: str, status: int, media_type: str, text: str) -> Any:
    """Return the decoded body of a response. Raises if its status, its type or any of its fields is not described."""
    responses = SPEC["paths"][target.partition("?")[0]]["get"]["responses"]
    assert str(status) in responses, (target, status, text)
    schema = responses[str(status)]["content"][media_type]["schema"]
    body = json.loads(text) if media_type == "application/json" else text
    jsonschema.validate(body, {**schema, "components": _closed(SPEC["components"])})
    return body


def _closed(schema: Any) -> Any:
    """Forbid undescribed fields. The file itself allows them, because later releases may add some."""
    if not isinstance(schema, dict):
        return schema
    closed = {key: _closed(value) for key, value in schema.items()}
    return {"additionalProperties": False, **closed} if "properties" in schema else closed
