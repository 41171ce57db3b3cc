"""The agent's access to the datapath, on a thread of its own."""
