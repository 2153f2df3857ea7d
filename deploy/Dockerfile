# A coordinator, or an island without a GPU. Build from the repository's root:
#   docker build -f deploy/Dockerfile -t heliotrope .
FROM node:26-bookworm-slim AS build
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

FROM node:26-bookworm-slim
COPY --from=build /opt/heliotrope /opt/heliotrope
# Makes the `heliotrope` command available to `docker exec`.
RUN ln -s /opt/heliotrope/bin/heliotrope.mjs /usr/local/bin/heliotrope
# Run as a non-root user. The UID is numeric so that Kubernetes can verify runAsNonRoot. New volumes inherit the
# ownership of these folders.
RUN groupadd --gid 10001 heliotrope \
  && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /data --shell /usr/sbin/nologin heliotrope \
  && install --directory --mode 0700 --owner 10001 --group 10001 /data /data/runs /data/state
USER 10001:10001
WORKDIR /data
ENV HELIOTROPE_HOME=/data/state HELIOTROPE_RUNS=/data/runs
VOLUME ["/data/runs", "/data/state"]
EXPOSE 7420
# Node is PID 1 and receives SIGTERM directly. It saves the run so that the next container can continue it.
STOPSIGNAL SIGTERM
ENTRYPOINT ["node", "--disable-warning=ExperimentalWarning", "/opt/heliotrope/dist/cli/main.js"]
# Health check for the coordinator. Islands open no port: start them with --no-healthcheck.
HEALTHCHECK --interval=30s --timeout=10s --start-period=60s --retries=3 CMD ["node", "/opt/heliotrope/deploy/health.mjs"]
CMD ["--help"]
