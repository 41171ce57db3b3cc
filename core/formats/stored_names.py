"""Maps renamed classes to their original names, which recordings of the agent's events still use.

A recording (`--record`) stores each event, command and item of kernel state with the name of its class, and the digests
of the agent's recorded outputs cover these names. A class that is renamed therefore keeps its first name in files.
"""

_STORED_NAMES = {
    "AgentPortFirewall": "AgentPorts",
    "AttachRequested": "AttachAsked",
    "BroadcastTree": "Tree",
    "CommandReceived": "Commanded",
    "ContainerAddress": "EndpointAddress",
    "ContainerLinkUp": "EndpointUp",
    "ContainerRoute": "EndpointRoute",
    "ContainerVeth": "Endpoint",
    "DetachRequested": "DetachAsked",
    "DnsPort": "NameServerPort",
    "DnsServerStarted": "NamesAsked",
    "EgressFirewall": "PolicyGate",
    "EspAssociation": "Association",
    "EspPolicy": "Seal",
    "IsolatedSubnet": "Territory",
    "LibnetworkVeth": "HandedPair",
    "LookupSavedSettings": "KeptLookup",
    "NatRules": "Edge",
    "NextHop": "Hop",
    "OverlayFirewall": "Guard",
    "PeerTrafficSeen": "PeersTalked",
    "PlaintextPeer": "Trust",
    "ProtocolViolated": "Misbehaved",
    "ReservedMacs": "TakenMacs",
    "RestoreNames": "NamesBack",
    "RetryLater": "Again",
    "SetDockerState": "DockerSeen",
    "SetNames": "NamesAre",
    "SetWorkload": "WorkloadIs",
    "Unchanged": "AlreadySo",
    "UnderlayChanged": "UnderlaySeen",
}


def stored_name(kind: type) -> str:
    """Return the name of a type in a recording."""
    return _STORED_NAMES.get(kind.__name__, kind.__name__)
