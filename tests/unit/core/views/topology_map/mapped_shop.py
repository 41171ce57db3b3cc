"""The project `shop` on two agents, with the topology map that its server draws."""

from core.events import CommandReceived, Leave, RemovePeers, ServiceSet
from core.types import Instant, RequestId
from core.views.topology_map.snapshot import Picture
from core.views.topology_map.whole_map import map_of
from tests.unit.core.views.projects.placed_shop import PlacedShop


class MappedShop(PlacedShop):
    def __init__(self) -> None:
        super().__init__()
        self.db, self.web = self.whole()

    def export_at_home(self) -> None:
        self.vps.command(ServiceSet("door", "export", "8080", ("home",), ("web:80",), network="shop_default"))

    def crash_db(self) -> None:
        self.db.stop(exit_code=3)

    def reset_home(self) -> None:
        self.remove(self.db)
        self.wait()
        self.home.happens(CommandReceived(RequestId(10_000), Leave()))
        self.wait(5)
        self.disconnect()

    def remove_home(self) -> None:
        self.disconnect()
        self.vps.command(RemovePeers(("home",)))

    def picture(self) -> Picture:
        self.wait()
        return map_of(self.vps.replica.snapshot(Instant(0, 0)))
