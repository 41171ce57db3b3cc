# A web application with PostgreSQL, behind nginx.
services:
  db:
    image: applications
    user: nobody
    environment: [PGDATA=/tmp/data/postgres]
    command:
      - sh
      - -ec
      - |
        PATH=/usr/lib/postgresql/15/bin:$$PATH
        initdb --no-sync --auth=trust --username=shop
        echo "host all all all trust" >>$$PGDATA/pg_hba.conf
        exec postgres -c listen_addresses='*' -c fsync=off -k /tmp
    healthcheck:
      test: [CMD, /usr/lib/postgresql/15/bin/pg_isready, -h, 127.0.0.1]
      interval: 1s
      retries: 120
  web:
    image: applications
    command: [python3, /app/shop.py]
    volumes: [".:/app:ro"]
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      test: [CMD, busybox, wget, -qO-, "http://127.0.0.1:8000/health"]
      interval: 1s
      retries: 120
  front:
    image: applications
    command: [nginx, -e, stderr, -c, /app/nginx.conf]
    volumes: [".:/app:ro"]
    ports: ["8080:80"]
networks:
  default: {external: true, name: weave}
