"""Health checks of service endpoints, and detection of the ports that local programs listen on."""
