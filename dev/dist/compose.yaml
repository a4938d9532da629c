# Three servers with TLS and an admin token, published on this machine's loopback only. In the unpacked archive:
#   docker build -t quorate:0.7.0 .
#   ./make-certs.sh tls quorate-1 quorate-2 quorate-3
#   chmod 644 tls/tls.key    # for the container's user; the directory stays private
#   (umask 077; echo "ADMIN_TOKEN=$(openssl rand -hex 24)" > .env)
#   docker compose up --wait
name: quorate

x-environment: &environment
  CLUSTER: quorate-1=https://quorate-1:3000,quorate-2=https://quorate-2:3000,quorate-3=https://quorate-3:3000
  LISTEN: 0.0.0.0
  CLIENT_LISTEN: 0.0.0.0
  CLIENT_PORT: "23000"
  DATA_DIR: /data
  # Keeps a day of history for quorate export --at, as far as the disk has room.
  QUORATE_HISTORY_RETENTION_MS: "86400000"
  # Refuse writes while there is still room to delete and compact. Keep the quota, here 512 MiB, at most a tenth of the
  # disk. With small records, also keep it at most a quarter of mem_limit, because each key takes memory.
  QUORATE_COMPACTION_RESERVE: "true"
  QUORATE_QUOTA_BYTES: "536870912"
  HTTPS: "true"
  TLS_CERT: /run/secrets/tls.crt
  TLS_KEY: /run/secrets/tls.key
  TLS_CA: /run/secrets/ca.crt
  ADMIN_TOKEN: ${ADMIN_TOKEN:?set it in .env}
  JAVA_OPTS: -Xmx512m

x-server: &server
  image: quorate:0.7.0
  pull_policy: never
  command: [serve]
  restart: unless-stopped
  stop_grace_period: 30s
  # The server sizes its caches by what the heap leaves of this.
  mem_limit: 2g
  secrets: [tls.crt, tls.key, ca.crt]
  read_only: true
  # The native library is loaded from /tmp, and Docker mounts a tmpfs noexec by default.
  tmpfs: ["/tmp:exec,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD-SHELL, "curl -fsS --noproxy '*' --cacert $$TLS_CA https://$$NAME:3000/_ready || exit 1"]
    interval: 5s
    timeout: 5s
    start_period: 2m

services:
  quorate-1:
    <<: *server
    environment:
      <<: *environment
      NAME: quorate-1
    ports: ["127.0.0.1:3001:3000"]
    volumes: ["data-1:/data"]
  quorate-2:
    <<: *server
    environment:
      <<: *environment
      NAME: quorate-2
    ports: ["127.0.0.1:3002:3000"]
    volumes: ["data-2:/data"]
  quorate-3:
    <<: *server
    environment:
      <<: *environment
      NAME: quorate-3
    ports: ["127.0.0.1:3003:3000"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:

secrets:
  tls.crt: {file: tls/tls.crt}
  tls.key: {file: tls/tls.key}
  ca.crt: {file: tls/ca.crt}
