"""The network lock: which hosts are members, invitations for new ones, and revocations."""
