"""Docker support shared by the CLI, the Docker proxy and the Docker plugin."""
