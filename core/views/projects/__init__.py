"""The one view of Compose projects: what the hosts have declared, compared with the containers that exist."""
