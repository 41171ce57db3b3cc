# Written by 'weave compose-up'; do not edit. Repeat that command on each host after the Compose file has changed.
# Until then, a new service runs on every host, a removed one makes Compose fail, and none leaves a network.
x-weave:
  project: shop
  placement:
  - a=db
  - b
  separate_volumes: []
  default_files: true
  peers:
    a: '7e:00:00:00:00:0a'
    b: '7e:00:00:00:00:0b'
networks:
  default:
    driver: weavenet
    ipam:
      driver: 'null'
