"""Network policy: parses Kubernetes policies, replicates them, and compiles them into the datapath's maps."""
