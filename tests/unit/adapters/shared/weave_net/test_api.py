"""Tests the client of a Weave Net router's HTTP API."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from adapters.shared.weave_net.api import Leases, RouterApi, RouterError
from core.defaults import COPIED_RECORDS
from tests.unit.adapters.shared.canned_server import canned_server


@contextlib.contextmanager
def router(directory: Path, responses: Mapping[str, object]) -> Iterator[tuple[RouterApi, list[str]]]:
    with canned_server(directory / "api.sock", responses) as requests:
        yield RouterApi(f"unix://{directory}/api.sock"), requests


@pytest.mark.parametrize(
    ("owned", "leases"),
    [
        (None, {}),
        (
            [{"containerid": "a", "addrs": ["10.32.0.7/12"]}, {"containerid": "b", "addrs": None}],
            {"a": ["10.32.0.7/12"], "b": []},
        ),
    ],
)
def test_leases_are_read_with_the_nulls_that_go_writes_for_empty_lists(
    tmp_path: Path, owned: object, leases: Leases
) -> None:
    with router(tmp_path, {"/ip": {"owned": owned}}) as (api, _):
        assert api.leases() == leases


def test_only_changed_records_are_sent_and_new_ones_come_first(tmp_path: Path) -> None:
    new, kept, old = ("new.", "10.32.0.3"), ("kept.", "10.32.0.2"), ("old.", "10.32.0.1")
    with router(tmp_path, {f"/name/{COPIED_RECORDS}/{address}": "" for _, address in (new, old)}) as (api, requests):
        api.copy_records(wanted=[kept, new], present=[old, kept])
    assert requests == [
        "PUT /name/weave:migration/10.32.0.3?fqdn=new.",
        "DELETE /name/weave:migration/10.32.0.1?fqdn=old.",
    ]


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (503, "refused GET /report: canned error"),
        ("<html>", "not that of Weave Net 2"),
        ({"Router": None}, "not that of Weave Net 2"),
    ],
)
def test_refusal_or_a_foreign_response_is_a_router_error(tmp_path: Path, response: object, message: str) -> None:
    with router(tmp_path, {"/report": response}) as (api, _), pytest.raises(RouterError, match=message):
        api.report()


def test_stopped_router_is_a_router_error(tmp_path: Path) -> None:
    with pytest.raises(RouterError, match=r"does not respond at unix://.*: No such file"):
        RouterApi(f"unix://{tmp_path}/api.sock").report()
