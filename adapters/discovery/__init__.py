"""The discovery socket: a read-only imitation of Docker's API that lists the containers of all hosts."""
