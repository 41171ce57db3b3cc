"""Netfilter: nftables tables, iptables rules, NAT and conntrack."""
