"""Draws the timeline of a simulation run, with one lane per host, as SVG or as a self-contained web page."""
