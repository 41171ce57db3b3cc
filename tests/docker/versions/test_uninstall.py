"""Follows the manual's procedure for uninstalling on one of two hosts, with real Docker, through a reboot."""

import re
import textwrap
from pathlib import Path

from tests.docker.versions.compose_directory import IDLE, Directory, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.docker_pair import Pair
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.docker_host import eventually

ROOT = Path(__file__).parents[3]
KEPT = IDLE | {"restart": "unless-stopped"}
SHOP = {"db": KEPT | {"volumes": ["data:/data", "/anonymous"]}, "cache": KEPT, "web": KEPT}
BLOG = {"app": KEPT | {"networks": ["default", "proxy"]}}
CHECK = "docker exec shop-db-1 ping -c1 cache >&2; docker exec shop-db-1 cat /data/file /anonymous/file"
LOCAL_CONTAINERS = ["blog-app-1", "shop-cache-1", "shop-db-1"]


def procedure() -> str:
    """Return the commands of the section that README links to."""
    assert "(docs/how-to/install.md#uninstall)" in (ROOT / "README.md").read_text()
    section = (ROOT / "docs/how-to/install.md").read_text().partition("\n## Uninstall\n")[2].partition("\n## ")[0]
    (block,) = re.findall(r"```sh\n(.*?) *```", section, re.DOTALL)
    return textwrap.dedent(block)


def test_projects_keep_their_data_and_start_after_a_reboot(launched: Pair) -> None:
    here, other = on_both(launched, "shop", SHOP, volumes={"data": {}})
    here("weave compose-up $A=db,cache $B=web")
    other("weave compose-up $A=db,cache $B=web")
    here("docker exec shop-db-1 sh -c 'echo named >/data/file; echo anonymous >/anonymous/file'")
    blog = Directory(launched, 0, "blog", BLOG, networks={"proxy": {"external": True}})
    blog("docker network create -d weavenet --ipam-driver null proxy; weave compose-up $A")
    here("weave service export orders 5432 --network shop_default --to db:5432")

    def preview() -> str:
        return here("weave reset --dry-run")

    eventually(lambda: "shop/web on" in preview())
    expected = ("shop-db-1", "shop loses cache, db", "blog runs on no other host", "the data of shop/db stays")
    for text in (*expected, "the export orders", "shop in /var/lib/shop", "blog_default, proxy, shop_default"):
        assert text in preview()
    assert here(CHECK) == "named\nanonymous"
    assert here("ls /var/lib/weave-compose") == "blog.started\nblog.yaml\nshop.started\nshop.yaml"

    here.host("sh", "-ec", procedure())
    eventually(lambda: "shop-db-1" not in other("weave ls") and "unreachable" not in other("weave doctor || :"))
    here("rm /usr/local/bin/weave")
    assert here(CHECK) == "named\nanonymous"

    here.host.stop_docker()
    here.host.cut_power()
    here.host.start_docker()
    eventually(lambda: here.host.running() == LOCAL_CONTAINERS)
    for directory in (here, blog):
        directory("docker compose up -d")
    assert here.host.running() == LOCAL_CONTAINERS, "the other host's service is not started here"
    assert here(CHECK) == "named\nanonymous"
