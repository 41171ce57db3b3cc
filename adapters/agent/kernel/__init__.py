"""The agent's access to the kernel's network configuration (`datapath/`), which runs on a dedicated thread."""
