"""The replicated state: key-value records (facts), each host's log of them (a stream), and the store of streams."""
