# packaging/build.sh creates the context of this file. See docs/operations/packages.md.
# The base needs a C library that is at least as new as that of the machine that has built the program.
ARG BASE=debian:12-slim
FROM ${BASE}

LABEL org.opencontainers.image.title="ShardForge" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0"

COPY shardforge /usr/bin/shardforge
COPY LICENSE-APACHE LICENSE-MIT libraries.txt.gz /usr/share/doc/shardforge/
# A new volume gets the owner of the folder that it covers.
RUN useradd --uid 10001 --user-group --no-create-home --home-dir /var/lib/shardforge shardforge \
    && install -d -m 700 -o shardforge -g shardforge /var/lib/shardforge /certs \
    && shardforge --version

USER 10001:10001
# The data are in the default directory below this one, so the other commands find the node without a flag.
WORKDIR /var/lib/shardforge
VOLUME /var/lib/shardforge
ENV SHARDFORGE_CLUSTER_BIND_ADDRESS=0.0.0.0:5432 \
    SHARDFORGE_NETWORK_API_ADDRESS=0.0.0.0:8432 \
    SHARDFORGE_MONITORING_HTTP_ADDRESS=0.0.0.0:9090
EXPOSE 5432 7432 8432 9090
ENTRYPOINT ["shardforge"]
CMD ["start", "--single-node"]
