"""Validates and normalises domain names.

Names are stored fully qualified and in their original case, and compared in lower case. Source: RFC 1035 §2.3.4;
underscores are allowed as in RFC 8552.
"""

import re

NAME_SIZE_MAX = 253
"""Bytes of a fully qualified name with its trailing dot, so that its wire format fits into 255."""
TTL_MAX_S = 604_800
"""A week. Resolvers may shorten longer ones (RFC 2181 §8)."""
_LABEL = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?")


class InvalidDnsName(ValueError):
    """A name is invalid, or is outside the weave domain."""


def absolute(text: str, domain: str) -> str:
    """Return the fully qualified name, preserving case.

    The domain is appended to a single label. Raises: InvalidDnsName.
    """
    name = text if text.endswith(".") else f"{text}."
    if name.count(".") == 1:
        name = f"{name}{domain}"
    problem = problem_of(name)
    if problem:
        raise InvalidDnsName(problem)
    if not is_within(name, domain):
        raise InvalidDnsName(
            f"{text} is not in the domain {domain.rstrip('.')}: only names in that domain can be registered"
        )
    return name


def problem_of(name: str) -> str:
    """Return why an absolute name is not valid; empty if it is."""
    if not 1 < len(name) <= NAME_SIZE_MAX or not name.endswith("."):
        return f"a DNS name must be 1 to {NAME_SIZE_MAX - 1} characters long: {name[:64]!r}"
    for label in name[:-1].split("."):
        if not _LABEL.fullmatch(label):
            return (
                f"{name[:NAME_SIZE_MAX]!r} is not a valid DNS name: each label must consist of 1 to 63 letters, "
                "digits, '-' or '_', and must not start or end with '-'"
            )
    return ""


def is_within(name: str, domain: str) -> bool:
    """Return whether an absolute name is in a domain, regardless of case."""
    return name.lower().endswith(f".{domain.lower()}")


def key_of(name: str) -> str:
    """Return the form in which names are compared."""
    return name.lower()
