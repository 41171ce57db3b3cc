"""The `weave` subcommands that need the agent's code, with one module per topic."""
