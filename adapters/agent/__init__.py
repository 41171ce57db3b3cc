"""The agent (`weave agent`), each host's daemon: connects `core/replica.py` to the kernel, disk, peers and clients."""
