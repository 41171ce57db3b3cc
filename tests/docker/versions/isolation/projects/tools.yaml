# Containers on a shared network, which is `weave` under weavenet, and one on a bridge that remains Docker's.
services:
  client:
    x-host: 1
    networks: [shared]
  wiki:
    x-host: 2
    networks: [shared]
  private:
    x-host: 2
    networks: [local]
    ports: ["8003:81/tcp", "8003:81/udp"]
networks:
  shared: {}
  local: {x-local: true}
