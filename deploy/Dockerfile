# A coordinator, or an island without a GPU. Build from the repository's root:
#   docker build -f deploy/Dockerfile -t heliotrope .
FROM node:24-bookworm-slim AS build
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
COPY web/package.json web/
RUN npm ci --ignore-scripts
COPY . .
# The tarball holds the compiled program, the dashboard and the dependencies; postinstall adds ONNX Runtime.
RUN npm pack --loglevel=error \
  && mkdir --parents /opt/heliotrope \
  && tar --extract --file heliotrope-*.tgz --strip-components=1 --no-same-owner --directory /opt/heliotrope \
  && node /opt/heliotrope/bin/postinstall.mjs

FROM node:24-bookworm-slim
COPY --from=build /opt/heliotrope /opt/heliotrope
# For `docker exec`: the same command as outside.
RUN ln -s /opt/heliotrope/bin/heliotrope.mjs /usr/local/bin/heliotrope
# Nobody is root in here. By number, so that Kubernetes sees it (runAsNonRoot); what is kept belongs to that user, and so do volumes that begin as a copy of it.
RUN groupadd --gid 10001 heliotrope \
  && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /data --shell /usr/sbin/nologin heliotrope \
  && install --directory --mode 0700 --owner 10001 --group 10001 /data /data/runs /data/state
USER 10001:10001
WORKDIR /data
ENV HELIOTROPE_HOME=/data/state HELIOTROPE_RUNS=/data/runs
VOLUME ["/data/runs", "/data/state"]
EXPOSE 7420
# Node is process 1: SIGTERM reaches it and nobody else, and hands the run over.
STOPSIGNAL SIGTERM
ENTRYPOINT ["node", "--disable-warning=ExperimentalWarning", "/opt/heliotrope/dist/cli/main.js"]
# Health check for the coordinator. Islands open no port: start them with --no-healthcheck.
HEALTHCHECK --interval=30s --timeout=10s --start-period=60s --retries=3 CMD ["node", "/opt/heliotrope/deploy/health.mjs"]
CMD ["--help"]
