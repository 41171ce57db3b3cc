"""IPsec for VXLAN: XFRM states and policies."""
