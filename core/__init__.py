"""The agent's pure decision logic: events in, effects out. It uses no clock, randomness, network, disk or kernel.

`docs/reference/glossary.md` defines the terms that users see. The code also uses these:

- attachment: The record of an attached container: its interface, MAC address and IP addresses.
- claim: In `core.ipam`, an ownership record. In `core.compose`, a data claim.
- covered: Of a container: a policy selects it, and so also applies to its veth pairs to Docker's bridges.
- declaration: The placement of a Compose project that one host has applied, as its agent publishes it.
- DNS relay: The manual's DNS forwarder: sockets in a container's network namespace at which the DNS server answers its
  queries, and from which it forwards the others to the container's own servers.
- Docker endpoint: A container's interface in Docker's plugin API.
- grant: The transfer of a block from its owner to another host.
- held link: A link that is kept for 60 seconds after its session ends, in case the neighbour's agent is only
  restarting.
- ident: The holder of a lease, usually a container ID.
- named network: A Compose network.
- orphan: A weavenet interface in the kernel that no fact describes, for example after the journal was lost.
- path: The way that packets take. Of a link: one transport to one neighbour, which is either up or down.
- reconciler: The component that compares the desired kernel state with the observed state, and applies the difference.
- secondary interface: A container's veth pair to one of Docker's bridges.
- session: A connection on which both agents have exchanged and accepted a Hello message.
- shell: The code that performs I/O for a replica: the agent, or the simulator.
- short ID: A number from 1 to 4095 that identifies a host in VXLAN headers and eBPF maps.
- turn: A counter that is stored with an address that several hosts have assigned. The highest turn keeps the address.
- universe: The IP range.
- worker: The sleeve process, which implements the `sleeve` and `stream` transports.
- workload: A container's identity for policies: its namespace, name, labels and named ports.
"""
