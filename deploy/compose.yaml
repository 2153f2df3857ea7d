# A coordinator with PostgreSQL, and an optional island (profile `island`): docker compose -f deploy/compose.yaml up
# Put a run file at deploy/run.yaml and its data at deploy/data first, both readable by user 10001.
# Invite other islands: docker compose -f deploy/compose.yaml exec coordinator heliotrope invite RUN
x-hardened: &hardened
  build: { context: .., dockerfile: deploy/Dockerfile }
  user: "10001:10001"
  read_only: true
  tmpfs: ["/tmp:mode=1777,size=256m"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 1024
  restart: on-failure
services:
  database:
    image: postgres:17
    environment:
      POSTGRES_USER: heliotrope
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it in .env}
    volumes: [database:/var/lib/postgresql/data]
    healthcheck:
      test: [CMD-SHELL, pg_isready -U heliotrope]
      interval: 5s
    restart: unless-stopped
  coordinator:
    <<: *hardened
    command: [serve, /config/run.yaml, --continue]
    environment:
      HELIOTROPE_HOST: 0.0.0.0
      HELIOTROPE_PORT: "7420"
      HELIOTROPE_TLS: self-signed
      HELIOTROPE_LOG: json
      HELIOTROPE_STORE: postgres://heliotrope@database:5432/heliotrope
      PGPASSWORD: ${POSTGRES_PASSWORD}
    ports: ["7420:7420"]
    volumes: [runs:/data/runs, host:/data/state, ./run.yaml:/config/run.yaml:ro, ./data:/config/data:ro]
    depends_on: { database: { condition: service_healthy } }
    ulimits: { nofile: 65536, core: 0 }
    mem_limit: ${COORDINATOR_MEMORY:-4g}
    # On SIGTERM the coordinator saves the run. The next container continues it, and the islands reconnect.
    stop_signal: SIGTERM
    stop_grace_period: 60s
  island:
    <<: *hardened
    command: [join, --name, beside]
    environment: { HELIOTROPE_INVITATION: "${INVITATION:-}" }
    profiles: [island]
    volumes: [island:/data/state, ./data:/config/data:ro]
    healthcheck: { disable: true }
    mem_limit: ${ISLAND_MEMORY:-8g}
    stop_grace_period: 30s
volumes: { database: {}, runs: {}, host: {}, island: {} }
