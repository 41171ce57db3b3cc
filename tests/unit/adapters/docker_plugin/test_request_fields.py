"""Tests the validation of the fields in Docker's plugin requests."""

from collections.abc import Callable

import pytest

from adapters.docker_plugin import request_fields
from adapters.docker_plugin.request_fields import PluginError


@pytest.mark.parametrize("value", [None, 7, "", "a" * 65, "../a", "a\n", "é"])
def test_id_that_docker_would_not_send_is_refused(value: object) -> None:
    with pytest.raises(PluginError, match="EndpointID is not a valid ID"):
        request_fields.identity({"EndpointID": value}, "EndpointID")


def test_null_is_empty_but_a_value_of_another_type_is_refused() -> None:
    assert (request_fields.text({"a": None}, "a"), request_fields.mapping({"a": None}, "a")) == ("", {})
    with pytest.raises(PluginError, match="a is not a string: 0"):
        request_fields.text({"a": 0}, "a")
    with pytest.raises(PluginError, match="a is not an object"):
        request_fields.mapping({"a": []}, "a")


def test_host_bits_of_a_subnet_are_ignored() -> None:
    assert str(request_fields.network("10.32.0.7/12", "Pool")) == "10.32.0.0/12"


@pytest.mark.parametrize("parse", [request_fields.network, request_fields.address])
@pytest.mark.parametrize("value", ["fd00::1", "1" * 10_000], ids=["ipv6", "long"])
def test_anything_but_ipv4_is_refused_with_a_short_message(parse: Callable[[str, str], object], value: str) -> None:
    with pytest.raises(PluginError, match=r"^Pool is not an IPv4 .{1,200}$"):
        parse(value, "Pool")
