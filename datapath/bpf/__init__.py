"""The eBPF programs that forward frames and enforce network policy: C sources, loader and maps."""
