"""Read-only views for users and scripts: status, topology map, history and explanations. They make no decisions."""
