# The node, built from this checkout. docs/operate/containers.md#docker explains the options:
#
#   docker build --build-arg ANKUSA_COMMIT="$(git rev-parse --short=8 HEAD)" -t ankusa .
#   export ANKUSA_ADMIN_TOKEN=$(openssl rand -hex 24)
#   docker run -p 4000:4000 -p 127.0.0.1:4002:4002 -v ankusa:/var/lib/ankusa \
#     --ulimit nofile=65536 --stop-timeout 360 -e ANKUSA_ADMIN_IP=0.0.0.0 -e ANKUSA_ADMIN_TOKEN ankusa
#
# `--build-arg PGO=0` builds without profile-guided optimization, in less than half the time.
# `--target drills` adds the crash drills and their fault injector.

FROM rust:1.100-bookworm AS sources
WORKDIR /src
ENV ANKUSA_CACHE=/cache \
    CARGO_TARGET_DIR=/cache/target \
    CARGO_PROFILE_RELEASE_DEBUG=false
# Debian 12 has the oldest glibc that the node supports, but not GCC 16.
COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
COPY scripts/install-gcc.sh scripts/
RUN scripts/install-gcc.sh /opt/gcc && micromamba clean --all --yes
ENV PATH=/opt/gcc/bin:$PATH
COPY Cargo.toml ./
COPY scripts/setup.sh scripts/
RUN scripts/setup.sh --brokers && rustup component add llvm-tools
COPY . .

# The cache mounts (BuildKit) keep the crates, RocksDB and the compiled dependencies between builds. COPY keeps the times of
# the files, so without `touch`, cargo could take the cached build of another checkout for this one.
FROM sources AS build
ARG ANKUSA_COMMIT
ARG PGO=1
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/cache,sharing=locked \
    find . -name '*.rs' -exec touch {} + \
    && if [ "$PGO" = 0 ]; then \
        rocksdb="$(scripts/build-rocksdb.sh)" \
        && eval "$rocksdb" \
        && scripts/without-local-paths.sh cargo build --release --locked -p ankusa-node --features brokers \
        && install -D --strip -t /out /cache/target/release/ankusa; \
    else \
        scripts/build-pgo.sh \
        && install -D --strip -t /out /cache/target/pgo/ankusa-release/ankusa; \
    fi

FROM build AS build-drills
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/cache,sharing=locked \
    find . -name '*.rs' -exec touch {} + \
    && rocksdb="$(scripts/build-rocksdb.sh)" \
    && eval "$rocksdb" \
    && cargo build --release --locked -p ankusa-drills -p ankusa-drills-shim \
    && install -t /out /cache/target/release/ankusa-drills \
    && install -m 0644 -t /out /cache/target/release/libankusa_drills_shim.so

# The same Debian release as the build stage: the binaries link its libc and libssl dynamically, and everything else statically.
FROM debian:bookworm-slim AS node
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates libssl3 \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 ankusa \
    && useradd --gid 10001 --uid 10001 --no-create-home --home-dir /var/lib/ankusa --shell /usr/sbin/nologin ankusa \
    && install -d -o ankusa -g ankusa -m 0750 /var/lib/ankusa
COPY --from=build /out/ankusa /usr/local/bin/
COPY config/ankusa.yml /etc/ankusa/ankusa.yml

ENV ANKUSA_CONFIG=/etc/ankusa/ankusa.yml \
    ANKUSA_DATA_DIR=/var/lib/ankusa
# Numeric, because Kubernetes cannot check runAsNonRoot against a name.
USER 10001:10001
VOLUME /var/lib/ankusa
# Ingest, the claim gateway, the admin port, the routes API and the pull port. The admin port listens on loopback unless
# ANKUSA_ADMIN_IP is set, which also requires a token, such as ANKUSA_ADMIN_TOKEN.
EXPOSE 4000 4001 4002 4003 4005
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=3s --start-period=15s CMD ["ankusa", "healthcheck"]
ENTRYPOINT ["ankusa"]
CMD ["start"]

FROM node AS drills
COPY --from=build-drills /out/ankusa-drills /out/libankusa_drills_shim.so /usr/local/bin/
HEALTHCHECK NONE
ENTRYPOINT ["ankusa-drills"]
CMD ["list"]

# The last stage is the default target.
FROM node
