"""Programs on top of the network: Compose placement, the lab, and the migration from Weave Net."""
