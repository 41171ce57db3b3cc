"""`python -m sim` runs `weave sim` from a checkout, without installing it."""

import sys

from sim.cli import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
