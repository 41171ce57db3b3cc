"""Serves container runtimes: attaches containers through CNI and netavark, and watches Docker's."""
