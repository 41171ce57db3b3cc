"""Docker networks that span hosts by their name: their subnets, their addresses and their conflicts."""
