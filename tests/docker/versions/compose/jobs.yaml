# Workers that take jobs from a queue, and keep their intermediate results in a private Redis on their own host.
services:
  queue:
    image: applications
    command: [redis-server, --protected-mode, "no", --dir, /tmp]
  scratch:
    image: applications
    command: [redis-server, --protected-mode, "no", --dir, /tmp]
    networks: [private]
  worker:
    image: applications
    command: [python3, /app/worker.py]
    volumes: [".:/app:ro"]
    restart: unless-stopped
    depends_on: [queue, scratch]
    networks: [default, private]
networks:
  private: {internal: true}
  default: {external: true, name: weave}
