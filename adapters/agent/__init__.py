"""The agent process (`weave agent`): runs the replica and connects it to the kernel, the disk, peers and clients."""
