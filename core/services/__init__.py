"""Services: named, load-balanced ports that forward into the network (exports) or out of it (imports)."""
