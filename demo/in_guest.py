"""`make demo` where root may not create namespaces: runs `checks.py` in User-Mode Linux, and shows its output.

That kernel is an ordinary process, so it needs no capabilities. It shares this machine's files.
"""

import signal
import sys
import tempfile
import threading
from pathlib import Path

from demo import checks
from tests.support import guest

MODULES = ("nf_conntrack_netlink", "nft_ct", "nft_hash", "nft_limit", "nft_numgen", "nft_reject")
"""What an agent needs beyond the modules of every guest. The guest cannot load modules on demand."""


def main() -> int:
    """Run the demo in a guest; return the exit status."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    env = {"weave_load": ",".join(MODULES), checks.IN_GUEST: "1", "VERBOSE": str(int(checks.IS_VERBOSE))}
    with tempfile.TemporaryDirectory(prefix="weavenet-demo-") as directory:
        out, has_ended = Path(directory), threading.Event()
        follower = threading.Thread(target=_follow, args=(out, has_ended))
        follower.start()
        try:
            guest.run(Path(checks.__file__), out, env=env)
        except guest.ScriptError:
            # The checks have printed what failed.
            return 1
        except guest.GuestError as error:
            print(f"demo: User-Mode Linux has failed: {error}", file=sys.stderr)
            print("Run 'sudo make demo' on a Linux host, or 'make demo-sim' here.", file=sys.stderr)
            return 1
        except KeyboardInterrupt:
            print("demo: interrupted; everything is removed", file=sys.stderr)
            return 130
        finally:
            has_ended.set()
            follower.join()
    return 0


def _follow(out: Path, has_ended: threading.Event) -> None:
    """Copy the script's output to standard output as it grows, until the guest has ended."""
    while not (out / guest.BEGAN).exists():
        if has_ended.wait(guest.POLL_INTERVAL_S) and not (out / guest.BEGAN).exists():
            return
    with (out / guest.LOG).open("rb") as log:
        is_last = False
        while not is_last:
            is_last = has_ended.wait(guest.POLL_INTERVAL_S)
            sys.stdout.buffer.write(log.read())
            sys.stdout.buffer.flush()


if __name__ == "__main__":
    sys.exit(main())
