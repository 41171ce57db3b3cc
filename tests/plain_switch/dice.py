"""The random choices of one story, which leave out the muted dimensions."""

import random
import re
from collections.abc import Collection, Iterable, Sequence


def dimension_of(kind: type) -> str:
    """Return the name by which a kind of step is muted: `MoveGuest` is `move-guest`."""
    return re.sub(r"(?<=.)(?=[A-Z])", "-", kind.__name__).lower()


class Dice(random.Random):
    def __init__(self, seed: int, muted: Collection[str]) -> None:
        super().__init__(seed)
        self.muted = muted

    def chance(self, share: float = 0.5) -> bool:
        return self.random() < share

    def has(self, dimension: str, share: float) -> bool:
        return self.chance(share) and dimension not in self.muted

    def unmuted[T](self, names: Iterable[T]) -> list[T]:
        return [name for name in names if name not in self.muted]

    def some[T](self, names: Sequence[T], share: float) -> list[T]:
        return [name for name in names if self.chance(share)]
