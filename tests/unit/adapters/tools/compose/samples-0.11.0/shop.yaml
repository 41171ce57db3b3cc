# For the agent: {"host": "a", "file": "compose.yaml", "digest": "2668", "words": ["a=db", "b"], "placement": ["db a", "web b"], "optional": [], "jobs": [], "with_data": ["db"], "networks": ["shop_default"]}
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
  data:
    db:
      hosts:
      - a
      storage:
      - shop_data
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
    runtime: runs-on-b
    pull_policy: never
    build: !reset 'null'
    depends_on: !reset 'null'
    links: !reset 'null'
    volumes: !reset 'null'
    volumes_from: !reset 'null'
    pid: !reset 'null'
    ipc: !reset 'null'
    networks: !reset 'null'
