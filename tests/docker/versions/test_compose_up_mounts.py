"""Tests that a spread project sees the files that it would see on one host, with the newest Docker and Compose."""

import re
import shlex

from tests.docker.versions.compose_directory import IDLE, Directory, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import Pair
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docker.versions.remote_shell import install_remote_shell
from tests.support.busybox import IMAGE

ATTRIBUTES = ["security.NTACL", "trusted.mark", "user.note"]


def python(script: str) -> str:
    return f"python3 -c {shlex.quote(f'import os; {script}')}"


def test_a_move_takes_the_library_and_all_attributes_and_leaves_no_reader_behind(pair: Pair) -> None:
    services = {
        "db": IDLE | {"volumes": ["./data/rows:/data", "films:/films:ro", "./settings:/settings:ro"]},
        "saver": IDLE | {"volumes": ["./data:/from:ro"]},
    }
    a, b = on_both(pair, "library", services, volumes={"films": {}})
    install_remote_shell(pair)
    a("echo one >settings; docker compose up -d; echo row >data/rows/file")
    a("echo film >/var/lib/docker/volumes/library_films/_data/film")
    a(python(f"[os.setxattr('data/rows/file', name, b'x') for name in {ATTRIBUTES}]"))
    a(f"docker create --name keeper -v /var/lib/library:/from:ro {IMAGE} true")
    send = "weave compose-up --send-to other:/var/lib/library"

    refusal = a.refusal(f"{send} $A=saver $B")
    assert "db, saver share the files in /var/lib/library/data/rows" in refusal
    assert "keeper would keep reading the abandoned copy of the directory /var/lib/library/data/rows" in refusal

    a(f"docker rm keeper; {send} $A= $B")
    assert b("docker exec library-db-1 cat /data/file /films/film /settings").split() == ["row", "film", "one"]
    assert b("docker exec library-saver-1 cat /from/rows/file") == "row"
    assert set(ATTRIBUTES) <= set(b(python("print(*os.listxattr('data/rows/file'))")).split())
    assert b("ls /var/lib/weave-compose") == "library.yaml"


def test_files_of_the_image_with_another_owner_hide_no_data_and_a_dry_run_creates_no_directory(pair: Pair) -> None:
    a = Directory(pair, 0, "owned", {"db": IDLE | {"image": "owned:1", "volumes": ["./uploads:/uploads"]}})
    install = "mkdir /app; for n in $(seq 300); do head -c 1000 /dev/zero >/app/$n; done; touch /app/z.db"
    a(f"""docker run --name base {IMAGE} sh -ec '{install}; touch -t 202001010000 /app/*'
        docker commit base owned:1; docker rm base
        docker compose up -d; docker exec owned-db-1 busybox chown -R 1000 /app""")
    assert "outside its volumes" not in a("weave compose-up --dry-run $A 2>&1")

    a("docker exec owned-db-1 sh -c 'head -c 2000000 /dev/zero >>/app/z.db'; docker compose stop; rmdir uploads")
    assert "owned-db-1 has written 2.0 MB outside its volumes" in a("weave compose-up --dry-run $A 2>&1 || true")
    assert "uploads" not in a("ls")


def test_a_conversion_deletes_caches_but_no_data_outside_the_volumes(pair: Pair) -> None:
    a = Directory(pair, 0, "layer", dict.fromkeys(("db", "web"), IDLE | {"volumes": ["/anonymous"]}))
    fill = "mkdir -p $0; head -c 2000000 /dev/zero >$0/file; echo kept >/anonymous/file"
    a(f"""docker compose up -d
        docker exec layer-db-1 sh -c '{fill}' /var/lib/db
        docker exec layer-web-1 sh -c '{fill}' /var/cache/nginx""")
    refusal = a.refusal("weave compose-up $A")
    assert re.search(r"layer-db-1 has written 2\.0 MB outside its volumes.*: /var/lib/db\n", refusal)
    assert "layer-web-1" not in refusal

    copy, _, discard = re.findall('"(docker .*?)"', refusal)
    a(f"{copy}; {discard}; weave compose-up $A")
    assert a("stat -c %s DIRECTORY/file; docker exec layer-db-1 cat /anonymous/file").split() == ["2000000", "kept"]
