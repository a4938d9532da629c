# Build in the unpacked archive: docker build -t quorate .
# The server listens on the container's own loopback, which no published port reaches. To try it from this machine:
#   docker run -v quorate:/data -p 127.0.0.1:3000:3000 quorate serve --name a --listen 0.0.0.0 --insecure
# For a cluster with TLS, see compose.yaml and kubernetes.yaml.
FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends openjdk-25-jre-headless curl \
 && rm -rf /var/lib/apt/lists/* && groupadd --gid 1000 quorate && useradd --create-home --uid 1000 --gid 1000 quorate \
 && install -d -m 0700 -o quorate /data
COPY bin /opt/quorate/bin
COPY lib /opt/quorate/lib
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 1000:1000
ENV DATA_DIR=/data LANG=C.UTF-8 PATH=/opt/quorate/bin:$PATH
# Creates the class data sharing archive.
RUN quorate version
VOLUME /data
EXPOSE 3000 13000
# Flags may have enabled HTTPS, so try both schemes. The probe sends no secret and need not verify the certificate.
HEALTHCHECK --interval=10s --timeout=10s --start-period=2m CMD probe="127.0.0.1:${PORT:-3000}/_ready"; \
    curl -fs --noproxy '*' "http://$probe" || curl -fsk --noproxy '*' "https://$probe" || exit 1
ENTRYPOINT ["quorate"]
CMD ["serve"]
