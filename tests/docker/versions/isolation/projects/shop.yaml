# A server with a published port, and an internal network that has a member on each host.
services:
  web:
    x-host: 2
    networks: [front, back]
    ports: ["8001:81/tcp", "8001:81/udp"]
  db:
    x-host: 1
    networks: [back]
  cache:
    x-host: 2
    networks: [back]
networks:
  front: {}
  back: {internal: true}
