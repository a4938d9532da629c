# Build in the unpacked archive: docker build -t quorate .
# The server listens on the container's own loopback, which no published port reaches. To try it from this machine:
#   docker run -v quorate:/data -p 127.0.0.1:3000:3000 quorate serve --name a --listen 0.0.0.0 --insecure
# For other machines, give --host, --https, --tls-cert, --tls-key and --tls-ca instead of --insecure.
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends openjdk-17-jre-headless && rm -rf /var/lib/apt/lists/* \
 && useradd --create-home quorate && install -d -o quorate /data
COPY bin /opt/quorate/bin
COPY lib /opt/quorate/lib
USER quorate
ENV DATA_DIR=/data LANG=C.UTF-8 PATH=/opt/quorate/bin:$PATH
# Creates the class data sharing archive.
RUN quorate version
VOLUME /data
EXPOSE 3000 13000
ENTRYPOINT ["quorate"]
CMD ["serve"]
