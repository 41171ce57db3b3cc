# Written by 'weave compose-up'; do not edit. Repeat that command on each host after the Compose file has changed.
# Until then, a new service runs on every host, a removed one makes Compose fail, and none leaves a network.
x-weave-host:
  host: a
  placement:
    db:
    - a
    web:
    - b
  positions:
    default:
      db: 1
services:
  db:
    networks:
      default:
        driver_opts:
          works.weave.position: '1'
  web:
    scale: 0
    deploy:
      replicas: 0
    network_mode: none
    image: runs-on-b.invalid/web
    pull_policy: never
    build: !reset 'null'
    depends_on: !reset 'null'
    links: !reset 'null'
    volumes: !reset 'null'
    volumes_from: !reset 'null'
    pid: !reset 'null'
    ipc: !reset 'null'
    networks: !reset 'null'
