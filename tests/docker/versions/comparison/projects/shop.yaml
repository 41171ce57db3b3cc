# Most features, on the default network and on a private one that stays on its host.
services:
  db:
    x-host: 1
    hostname: postgres
    ports: ["5432:5432"]
    networks:
      default: {aliases: [database, db.shop.example, outside.example]}
  exporter:
    network_mode: service:db
  mail:
    x-host: 1
    container_name: shop.example
    hostname: mail.shop.example
    expose: [25/tcp, 53/udp]
    labels: {traefik.enable: "true", owner: postmaster}
  queue: {x-host: 1, x-state: removed}
  search: {scale: 0}
  cache: {x-host: 1, x-state: stopped}
  web:
    x-host: 1
    scale: 2
    expose: [80]
    healthcheck: {}
    depends_on: [db, queue]
    networks:
      default: {aliases: [www]}
  canary:
    x-host: 2
    x-state: unhealthy
    networks:
      default: {aliases: [www]}
  worker:
    x-host: 2
    links: ["store:storage", "canary:preview"]
    networks: [default, private]
  store:
    x-host: 2
    hostname: vault
    networks: [private]
networks:
  private: {x-local: true}
