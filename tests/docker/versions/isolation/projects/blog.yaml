# Another project, which shares a host with the shop's server.
services:
  app:
    x-host: 2
    ports: ["8002:81/tcp", "8002:81/udp"]
  worker:
    x-host: 1
