"""`make play`: starts the three hosts of the demo, leaves them running, and prints commands to try."""

import sys

from adapters.tools.lab.file import LabError, load, renamed
from adapters.tools.lab.forward import forward
from adapters.tools.lab.hosts import Lab
from demo.checks import LAB_FILE, agent_of

WEB_UI_PORT = 6784
WHAT_TO_TRY = """
Three hosts are running in a line: A – B – C. A and C have no direct link, so B relays their traffic,
and the web UI lists their attempts to connect to each other under "Failed connections".

Web UI of host A: http://127.0.0.1:{port}/
From another machine: ssh -L {port}:127.0.0.1:{port} THIS-MACHINE

  . .venv/bin/activate; export WEAVE_LAB=play
  weave lab exec A.a1 -- ping -c 60 c1 &    # from a container on A to one on C, through B
  kill -9 {pid:<10}                        # kill B's agent: the pings continue
  weave lab launch B                        # start it again
  weave lab cut B C                         # now the pings stop, and the web UI shows why
  weave lab heal B C
  weave lab down                            # remove everything"""


def main() -> int:
    """Start the lab, and forward its web UI; return the exit status."""
    file, text = load(LAB_FILE)
    lab = Lab(renamed(file, "play"), text=text)
    try:
        lab.up()
    except LabError as error:
        print(f"play: {error}".replace("'weave ", "'.venv/bin/weave "), file=sys.stderr)
        return 1
    print(WHAT_TO_TRY.format(port=forward(lab.namespace("A"), WEB_UI_PORT), pid=agent_of(lab, "B")))
    return 0


if __name__ == "__main__":
    sys.exit(main())
