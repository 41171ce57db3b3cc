"""The guest side of `test_neighbour_table.py`: it runs in a guest kernel, whose neighbour cache limits may change."""

import json
import sys
from pathlib import Path

from datapath.devices.neighbour_table import raise_limits
from datapath.netlink.changes import add_veth

LIMITS = [Path(f"/proc/sys/net/ipv4/neigh/default/gc_thresh{number}") for number in (1, 2, 3)]


def main() -> None:
    LIMITS[2].write_text("50000")
    results = []
    for containers in (0, 40):
        for number in range(containers):
            add_veth(f"vethwepl{number}", f"inner{number}", mtu=1000)
        results.append([raise_limits(), *(int(file.read_text()) for file in LIMITS)])
    Path(sys.argv[1], "seen.json").write_text(json.dumps(results))


if __name__ == "__main__":
    main()
