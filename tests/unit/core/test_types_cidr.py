"""Tests that the CIDR parser accepts and rejects the same input as Python's `ipaddress`."""

import ipaddress
from itertools import product

import pytest

from core.types import cidr_of

NUMBERS = ("", "0", "00", "7", "07", "32", "33", "255", "256", "1000", "-1", "1\n", "\u0663", "255.0.0.0")


def test_ipv4_cidr_parsing_matches_the_standard_library() -> None:
    for first, last, prefix in product(NUMBERS, repeat=3):
        text = f"{first}.1.2.{last}/{prefix}"
        try:
            expected = str(ipaddress.ip_interface(text))
        except ValueError:
            with pytest.raises(ValueError, match="invalid CIDR address"):
                cidr_of(text)
        else:
            assert str(cidr_of(text)) == expected
