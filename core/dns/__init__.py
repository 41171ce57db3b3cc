"""DNS records of containers and services: registration, replication, and the zone that the DNS server serves."""
