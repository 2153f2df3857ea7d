# A community server on which only approved machines train. Set its public address in deploy/.env:
#   ANNOUNCE=train.example.org:7420
#   OPTIONS=--tls-cert /tls/fullchain.pem --tls-key /tls/privkey.pem
# OPTIONS takes any option of `heliotrope community serve`. Without a certificate, the server signs its own.
# User 10001 must be able to read deploy/tls and to write deploy/backups. See docs/guides/community-operations.md.
name: heliotrope-community
services:
  server:
    build: { context: .., dockerfile: deploy/Dockerfile }
    command: >-
      community serve --providers approved --host 0.0.0.0 --port 7420 --log json
      --announce ${ANNOUNCE:?set the public address in .env} ${OPTIONS:-}
    # Chat copies a checkpoint to the temporary folder, which is too large for a tmpfs.
    environment: { TMPDIR: /data/state }
    ports: ["7420:7420"]
    volumes: [runs:/data/runs, state:/data/state, ./tls:/tls:ro, "${BACKUPS:-./backups}:/backups"]
    user: "10001:10001"
    read_only: true
    tmpfs: ["/tmp:mode=1777,size=256m"]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # Each running job and each active tenant has threads of its own.
    pids_limit: 4096
    ulimits: { nofile: 65536, core: 0 }
    logging: { driver: local }
    restart: unless-stopped
    # On SIGTERM the server saves its jobs, and the next container continues them.
    stop_signal: SIGTERM
    stop_grace_period: 5m
volumes: { runs: {}, state: {} }
