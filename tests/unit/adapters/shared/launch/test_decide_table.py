"""What each way of starting an agent does, for each history of a host.

Each cell has the key, and then what remains of the first launch:

    S  the key of the first launch      o  its option
    N  another key                      p  its peer
    -  unencrypted                      r  the agent resumes, with the peers in its journal
    refused
"""

import shutil

import pytest

from adapters.shared.journal_query import JOURNAL_FILE
from tests.unit.adapters.shared.launch.starting_host import REFUSALS, TOKEN, StartingHost

pytestmark = pytest.mark.system
OPTION = ("--nickname", "shop")
FIRST = {
    "open": lambda host, *args: host.launch(*args, "host1"),
    "password": lambda host, *args: host.launch(*args, "--password", "secret", "host1"),
    "secure": lambda host, *args: host.launch(*args, "--secure"),
    "join": lambda host, *args: host.launch(*args, "--join", TOKEN),
    "file-passwd": lambda host, *args: host.write_defaults("WEAVE_PASSWORD=secret\n") or host.launch(*args, "host1"),
    "file-join": lambda host, *args: host.write_defaults(f"WEAVE_JOIN={TOKEN}\n") or host.launch(*args),
    "agent": lambda host, *args: host.agent(*args, "host1", WEAVE_PASSWORD="secret"),
}
MISHAPS = {
    "nothing": lambda _: None,
    "no-file": lambda host: host.write_defaults(""),
    "no-journal": lambda host: (host.data / JOURNAL_FILE).unlink(),
    "unmounted": lambda host: shutil.rmtree(host.data),
    "no-key": lambda host: [file.unlink() for file in host.root.glob("*/*key")],
    "damaged": lambda host: (host.data / "config.json").write_text("{"),
}
STARTS = {
    "launch": lambda host: host.launch(),
    "resume": lambda host: host.launch("--resume"),
    "res+opt": lambda host: host.launch("--resume", "--no-dns"),
    "passwd": lambda host: host.launch("--password", "other"),
    "secure": lambda host: host.launch("--secure"),
    "new-dir": lambda host: host.launch(f"--data-dir={host.root}/new"),
    "res+dir": lambda host: host.launch("--resume", f"--data-dir={host.root}/new"),
    "dir-var": lambda host: host.launch(WEAVE_DATA_DIR=f"{host.root}/new"),
    "boot": lambda host: host.start_unit() if host.has_unit else host.agent(f"--data-dir={host.data}"),
    "start": lambda host: host.stop() or (host.start_unit() if host.has_unit else host.agent("--resume")),
}
TABLE = """
by     data    first       then       launch  resume  res+opt passwd secure  new-dir res+dir dir-var boot    start
daemon default open        nothing    -       -opr    -pr     N      N       -       -pr     -       -       -pr
daemon own     open        nothing    -       -opr    -pr     N      N       -       -pr     -       -       -pr
daemon own     open        no-journal -       -opr    -pr     N      N       -       -pr     -       -       -pr
daemon own     open        unmounted  -       refused refused N      N       -       -r      -       -       -r
daemon default open        damaged    -       refused -r      N      N       -       -r      -       -       -r
daemon default password    nothing    S       Sopr    Spr     N      N       S       Spr     S       S       Spr
daemon own     password    nothing    S       Sopr    Spr     N      N       S       Spr     S       S       Spr
daemon own     password    no-journal S       Sopr    Spr     N      N       S       Spr     S       S       Spr
daemon own     password    unmounted  refused refused refused N      N       refused refused refused refused refused
daemon default password    damaged    S       refused Sr      N      N       S       Sr      S       S       Sr
daemon default password    no-key     refused refused refused N      N       refused refused refused refused refused
daemon default secure      nothing    S       Sor     Sr      N      S       S       Sr      S       S       Sr
daemon default join        nothing    S       Sopr    Spr     N      S       S       Spr     S       S       Spr
daemon own     join        nothing    S       Sopr    Spr     N      S       S       Spr     S       S       Spr
daemon own     join        no-journal S       Sopr    Spr     N      S       S       Spr     S       S       Spr
daemon own     join        unmounted  refused refused refused N      refused refused refused refused refused refused
daemon default join        damaged    S       refused Sr      N      S       S       Sr      S       S       Sr
daemon default join        no-key     refused refused refused N      refused refused refused refused refused refused
daemon default agent       nothing    refused refused refused N      N       refused refused refused refused refused
daemon own     agent       nothing    refused refused refused N      N       refused refused refused refused refused
daemon own     agent       no-journal refused refused refused N      N       refused refused refused refused refused
daemon own     agent       unmounted  refused refused refused N      N       refused refused refused refused refused
daemon default agent       damaged    refused refused refused N      N       refused refused refused refused refused
unit   default open        nothing    -       -opr    -pr     N      N       -       -pr     -       -opr    -opr
unit   own     open        nothing    -       -opr    -pr     N      N       -       -pr     -       -opr    -opr
unit   own     open        no-journal -       -opr    -pr     N      N       -       -pr     -       -opr    -opr
unit   own     open        unmounted  -       -opr    -pr     N      N       -       -pr     -       -opr    -opr
unit   default open        damaged    -       -opr    -pr     N      N       -       -pr     -       -opr    -opr
unit   default password    nothing    S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   own     password    nothing    S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   own     password    no-journal S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   own     password    unmounted  S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   default password    damaged    S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   default password    no-key     refused refused refused N      N       refused refused refused refused refused
unit   default secure      nothing    S       Sor     Sr      N      S       S       Sr      S       Sor     Sor
unit   default join        nothing    S       Sopr    Spr     N      S       S       Spr     S       Sopr    Sopr
unit   own     join        nothing    S       Sopr    Spr     N      S       S       Spr     S       Sopr    Sopr
unit   own     join        no-journal S       Sopr    Spr     N      S       S       Spr     S       Sopr    Sopr
unit   own     join        unmounted  S       Sopr    Spr     N      S       S       Spr     S       Sopr    Sopr
unit   default join        damaged    S       Sopr    Spr     N      S       S       Spr     S       Sopr    Sopr
unit   default join        no-key     refused refused refused N      refused refused refused refused refused refused
unit   default file-passwd nothing    S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   own     file-passwd nothing    S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   own     file-passwd no-journal S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   own     file-passwd unmounted  S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   default file-passwd damaged    S       Sopr    Spr     N      N       S       Spr     S       Sopr    Sopr
unit   default file-passwd no-file    refused refused refused N      N       refused refused refused refused refused
unit   own     file-passwd no-file    refused refused refused N      N       refused refused refused refused refused
unit   default file-join   nothing    Sp      Sopr    Spr     Np     Sp      Sp      Spr     Sp      Sopr    Sp
unit   own     file-join   nothing    Sp      Sopr    Spr     Np     Sp      Sp      Spr     Sp      Sopr    Sp
unit   own     file-join   no-journal Sp      Sopr    Spr     Np     Sp      Sp      Spr     Sp      Sopr    Sp
unit   own     file-join   unmounted  Sp      Sopr    Spr     Np     Sp      Sp      Spr     Sp      Sopr    Sp
unit   default file-join   damaged    Sp      Sopr    Spr     Np     Sp      Sp      Spr     Sp      Sopr    Sp
unit   default file-join   no-file    refused refused refused N      refused refused refused refused refused refused
unit   own     file-join   no-file    refused refused refused N      refused refused refused refused refused refused
"""
ROWS = [line.split() for line in TABLE.strip().splitlines()[1:]]


def outcome(host: StartingHost, directory: str, first: str, mishap: str, start: str) -> str:
    before = FIRST[first](host, *OPTION, *([f"--data-dir={host.own}"] if directory == "own" else []))
    host.power_off()
    MISHAPS[mishap](host)
    try:
        after = STARTS[start](host)
    except REFUSALS:
        return "refused"
    key = "-" if after.key is None else "S" if after.key == before.key else "N"
    config = after.settings.config
    return key + "o" * (config.nickname == "shop") + "p" * ("host1" in config.targets) + "r" * config.resume


@pytest.mark.parametrize("row", ROWS, ids=lambda row: "-".join(row[:4]))
def test_every_start_after_every_history(row: list[str], tmp_path_factory: pytest.TempPathFactory) -> None:
    supervisor, *history = row[:4]
    actual = {}
    for start in STARTS:
        with pytest.MonkeyPatch.context() as monkeypatch:
            host = StartingHost(tmp_path_factory.mktemp("host"), monkeypatch, has_unit=supervisor == "unit")
            actual[start] = outcome(host, *history, start)
    assert actual == dict(zip(STARTS, row[4:], strict=True))
