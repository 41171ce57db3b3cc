"""Attaches containers for runtimes other than Docker, through CNI and netavark."""
