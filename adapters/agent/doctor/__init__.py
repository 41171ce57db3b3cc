"""The checks of `weave doctor` that do not concern the kernel; `datapath/checks/` has those that do."""
