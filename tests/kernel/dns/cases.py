"""The table of `test_same_as_glibc.py`: how the name servers behave, and what clients look up meanwhile."""

from dataclasses import dataclass, replace

from tests.kernel.dns.scripted_server import Script

BURST = 500
PRIVATE, PUBLIC, MISSING = "db.corp.example", "www.public.example", "missing.example"
OFFICE = Script(zones=("corp.example", "public.example"), delay_s=0.03)
"""It knows private names too, and is slower than `INTERNET`."""
INTERNET = Script(zones=("public.example",))
DEAD, STOPPED, REFUSING = Script(loses=""), Script(is_listening=False), Script(flags=0x8185)
SLOW = replace(OFFICE, delay_s=0.8)
LARGE = replace(OFFICE, zones=("corp.example",), addresses=100)
"""Its responses do not fit into a datagram."""


@dataclass(frozen=True, slots=True)
class Case:
    """The servers of `resolv.conf`, and rounds of lookups. Those of one round run at the same time."""

    servers: tuple[Script, ...]
    rounds: tuple[tuple[str, ...], ...] = ((PRIVATE, PUBLIC, MISSING),)
    pause_s: float = 0
    """Between two rounds."""


def _different(name: str) -> tuple[str, ...]:
    return tuple(f"n{number}.{name}" for number in range(BURST))


CASES = {
    "healthy": Case((OFFICE, INTERNET)),
    "first is slow": Case((SLOW, INTERNET)),
    "first is dead, second is slow": Case((DEAD, SLOW, INTERNET)),
    "first is stopped": Case((STOPPED, OFFICE, INTERNET)),
    "first refuses": Case((REFUSING, OFFICE, INTERNET)),
    "first only refers to others": Case((Script(flags=0x8100), OFFICE)),
    "first truncates": Case((LARGE, INTERNET)),
    "one lost lookup": Case((replace(OFFICE, loses="public"), INTERNET), ((PUBLIC,), (PRIVATE,)), 2),
    "first loses all public names": Case(
        (replace(SLOW, loses="public"), INTERNET), ((PUBLIC,), (PUBLIC,), (PUBLIC,), (PRIVATE,)), 1.6
    ),
    "first loses all public names, second refuses": Case(
        (replace(SLOW, loses="public"), REFUSING), ((PUBLIC,), (PRIVATE,))
    ),
    "equal burst": Case((replace(OFFICE, delay_s=0.3),), ((PRIVATE,) * BURST,)),
    "equal burst, first is dead": Case((DEAD, SLOW, INTERNET), ((PRIVATE,) * BURST,)),
    "equal burst, truncated": Case((replace(LARGE, delay_s=0.3), INTERNET), ((PRIVATE,) * BURST,)),
    "different burst, first is slow": Case((SLOW, INTERNET), (_different(PRIVATE),)),
    "different burst, first is dead": Case((DEAD, OFFICE, INTERNET), (_different(PRIVATE),)),
    "different burst, first is stopped": Case((STOPPED, OFFICE), (_different(PRIVATE),)),
    "different burst, truncated": Case((replace(LARGE, delay_s=0), INTERNET), (_different(PRIVATE),)),
}
