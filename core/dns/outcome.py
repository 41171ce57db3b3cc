"""The result of a forwarded DNS query. The DNS server counts these, and the status reports them."""

from enum import StrEnum


class Outcome(StrEnum):
    """How a forwarded query has ended."""

    ANSWERED = "answered"
    NEGATIVE = "negative"
    ERROR = "error"
    NO_RESPONSE = "no_response"
    OVERLOAD = "overload"
