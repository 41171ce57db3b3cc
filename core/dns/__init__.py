"""Names of containers and services, and what the name server answers for them."""
