services: {db: {image: "bb:1", stop_signal: SIGKILL, restart: unless-stopped, command: [httpd, -f, -h, /data], volumes: ["data:/data"]}, web: {image: "bb:1", stop_signal: SIGKILL, command: [sh, -c, "hostname >/tmp/index.html; exec httpd -f -h /tmp"], restart: unless-stopped, volumes: ["data:/data:ro"]}}
volumes: {data: {}}
