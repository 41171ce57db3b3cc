# An unrelated project that uses the same names as the shop.
services:
  db:
    x-host: 1
    labels: {owner: editor}
    networks:
      default: {aliases: [queue, search, cache, vault]}
  web:
    x-host: 2
    dns: [198.18.53.2]
    depends_on: [db]
