# A service on two networks, with a neighbour on each.
services:
  edge:
    x-host: 1
    networks: [front]
  api:
    x-host: 2
    expose: [3000/tcp]
    labels: {traefik.docker.network: tiers_front}
    networks:
      front: {aliases: [gateway]}
      back: {}
  db:
    x-host: 1
    networks: [back]
networks:
  front: {}
  back: {internal: true}
