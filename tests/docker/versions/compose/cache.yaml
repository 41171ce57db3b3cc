# A Redis primary with read replicas.
services:
  primary:
    image: applications
    command: [redis-server, --protected-mode, "no", --dir, /tmp, --repl-diskless-sync-delay, "0"]
  replica:
    image: applications
    command: [redis-server, --protected-mode, "no", --dir, /tmp, --replicaof, primary, "6379"]
    depends_on: [primary]
    healthcheck:
      test: redis-cli info replication | busybox grep master_link_status:up
      interval: 1s
      retries: 120
networks:
  default: {external: true, name: weave}
