"""Reports of a simulation run, as text, SVG and HTML."""
