# A Milena image that supports the paths and variables of wurstmeister/kafka, bitnami/kafka, confluentinc/cp-kafka and apache/kafka.
#   docker build -t milena -f docker/Dockerfile .
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends cmake && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN cargo xtask licenses /licenses
RUN cargo rustc --locked --profile dist --package milena -- -C lto=fat

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends bash ca-certificates curl hostname jq less libgssapi-krb5-2 net-tools netcat-openbsd procps vim-tiny wget \
    && ln -sf bash /bin/sh \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --gid 0 --no-create-home --shell /bin/bash kafka \
    && groupadd --gid 1000 appuser \
    && useradd --uid 1000 --non-unique --gid 0 --groups appuser --home-dir /opt/kafka --no-create-home --shell /bin/bash appuser
COPY --from=build /source/target/dist/milena /usr/bin/milena
COPY --from=build /licenses /usr/share/doc/milena
RUN milena install-tools --image /
ENV PATH=/opt/kafka/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin KAFKA_HOME=/opt/kafka LANG=C.UTF-8
# An anonymous volume survives a container's recreation only if the image declares its path. These are the four images' paths.
VOLUME ["/kafka", "/bitnami/kafka", "/var/lib/kafka/data", "/etc/kafka/secrets", "/mnt/shared/config"]
EXPOSE 9092 9080 9404
HEALTHCHECK --interval=5s --timeout=5s --start-period=10s --retries=12 CMD ["milena", "container", "health", "--if-server"]
CMD ["milena", "container"]
