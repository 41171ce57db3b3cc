"""What Docker knows about the containers of all hosts: their readiness, Compose project and other interfaces."""
