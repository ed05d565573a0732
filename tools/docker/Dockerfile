# The image of a slotcore node: the program, redis-cli and an empty /data over Debian.
#
#     docker build -f tools/docker/Dockerfile -t slotcore .
#
# BUILD_IMAGE has cargo and a C compiler, BASE_IMAGE the glibc that the program was linked with (or a newer one). PREBUILT
# is a program below target/image that was built already, for machines whose containers reach no registry of crates; then
# BUILD_IMAGE only needs a shell. The build is profile-guided (tools/guided-build), and installs Python and rustup's llvm-tools
# in BUILD_IMAGE. GUIDED=no builds the profile `local` instead, in less time and memory. SLOTCORE_COMMIT is the commit that
# the program shows.
#
# The container starts as root, gives /data to user 10001, and the node runs as that user without capabilities (tools/docker/entrypoint).
# Started as 10001:10001 it needs no capability at all. It writes to /data alone, and ends in order on SIGTERM. It is configured with
# arguments, with SLOTCORE_<DIRECTIVE> variables, or with a file: docker run ... slotcore /etc/slotcore.conf. Where the engine
# forbids io_uring the node uses epoll. To allow io_uring, which saves CPU time: --security-opt seccomp=conf/seccomp-io_uring.json.
ARG BUILD_IMAGE=rust:1.100-slim-bookworm
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
ARG PREBUILT=
ARG GUIDED=yes
WORKDIR /source
# Names of functions stay for reports of crashes; where they stand in the source does not.
ENV CARGO_PROFILE_RELEASE_STRIP=debuginfo
# A panic ends a node anyway. Without the code for unwinding, the build takes less time and memory.
ENV CARGO_PROFILE_LOCAL_PANIC=abort
# The dependencies are built with empty sources, in a layer that a change of ours leaves alone. Cargo wants a file for each bench.
# A guided build compiles them with the profile of the whole program, so it keeps only its downloads.
COPY Cargo.toml Cargo.lock ./
COPY .cargo .cargo
RUN [ -z "$PREBUILT" ] || exit 0; \
    mkdir src benches && touch src/lib.rs && echo 'fn main() {}' | tee build.rs >src/main.rs && \
    sed -n 's|^name = "\(.*\)"$|benches/\1.rs|p' Cargo.toml | xargs touch && \
    if [ "$GUIDED" = no ]; then cargo build --profile local --locked && cargo clean --profile local --locked --package slotcore; \
    else apt-get update && apt-get install -y --no-install-recommends python3 && rustup component add llvm-tools && \
    cargo fetch --locked; fi && \
    rm -r src benches build.rs
COPY . .
ARG SLOTCORE_COMMIT=
RUN mkdir -p /out && \
    if [ -n "$PREBUILT" ]; then program=target/image/$PREBUILT; \
    elif [ "$GUIDED" = no ]; then cargo build --profile local --locked && program=target/local/slotcore; \
    else program=$(tools/guided-build); fi && \
    if [ -n "$PREBUILT" ]; then cp "$program" /out/slotcore; else tools/docker/strip-program "$program" /out/slotcore; fi

FROM ${BASE_IMAGE}
# A base that has redis-cli already needs no packages.
RUN command -v redis-cli >/dev/null || { apt-get update && apt-get install -y --no-install-recommends redis-tools && \
    rm -rf /var/lib/apt/lists/* /var/log/apt /var/log/dpkg.log; }
# The users redis and valkey have the id that they have in their own images, so that `user: redis` can use a volume of these.
# Debian's redis-tools has made a user redis with another id.
# A new volume takes over the owner and the permissions of /data. Each of these users may write there, and a root without capabilities.
# The links have the names that scripts and compose files for these two images and Redis Stack's call.
RUN sed -i '/^redis:/d' /etc/passwd /etc/group && \
    printf '%s::/data:/bin/sh\n' slotcore:x:10001:10001 redis:x:999:999 valkey:x:999:999 >>/etc/passwd && \
    printf '%s:\n' slotcore:x:10001 redis:x:999 valkey:x:999 >>/etc/group && \
    mkdir -p /data /usr/local/bin && chown 10001:0 /data && chmod 777 /data && cd /usr/local/bin && \
    for name in server sentinel check-aof check-rdb; do ln -s slotcore redis-$name && ln -s slotcore valkey-$name; done && \
    ln -s /usr/bin/redis-benchmark valkey-benchmark && \
    for name in slotcore-entrypoint docker-entrypoint.sh redis-stack-server; do ln -s entrypoint $name; done
COPY tools/docker/entrypoint tools/docker/valkey-cli /usr/local/bin/
COPY --from=build /out/slotcore /usr/local/bin/slotcore
ENV NODE_ARGUMENTS_FILE=/dev/shm/slotcore-arguments
WORKDIR /data
VOLUME /data
EXPOSE 6379 16379
STOPSIGNAL SIGTERM
# While a cluster is formed its primaries wait two seconds before they serve.
HEALTHCHECK --interval=2s --timeout=4s --start-period=60s --retries=5 CMD ["slotcore", "health"]
ENTRYPOINT ["slotcore-entrypoint"]
