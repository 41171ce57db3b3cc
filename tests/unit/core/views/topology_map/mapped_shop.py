"""The project `shop` on two agents, with the topology map that its server draws."""

from __future__ import annotations

from core.events import ServiceSet
from core.types import Instant
from core.views.topology_map.build_snapshot import draw
from core.views.topology_map.snapshot import Picture
from tests.unit.core.views.projects.placed_shop import PlacedShop


class MappedShop(PlacedShop):
    def __init__(self) -> None:
        super().__init__()
        self.db, self.web = self.whole()

    def export_at_home(self) -> None:
        self.vps.command(ServiceSet("door", "export", "8080", ("home",), ("web:80",), network="shop_default"))

    def crash_db(self) -> None:
        self.db.stop(exit_code=3)

    def picture(self) -> Picture:
        self.wait()
        return draw(self.vps.replica.describe(Instant(0, 0)), self.vps.replica.facts)
