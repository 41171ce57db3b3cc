"""Draws the timeline of a run, with one lane per host, as SVG or as a self-contained web page."""
