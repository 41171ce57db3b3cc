"""The datapath: modules that read and change kernel state. They execute the operations that `core/` decides on."""
