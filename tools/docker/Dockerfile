# The image of a slotcore node: the program, redis-cli and an empty /data over Debian.
#
#     docker build -f tools/docker/Dockerfile -t slotcore .
#
# BUILD_IMAGE has cargo and a C compiler, BASE_IMAGE the glibc that the program was linked with (or a newer one). PREBUILT
# is a program below target/image that was built already, for machines whose containers reach no registry of crates; then
# BUILD_IMAGE only needs a shell. GUIDED=no leaves out profile-guided optimisation (tools/guided-build), which doubles the
# time of the build and installs Python and rustup's llvm-tools in BUILD_IMAGE.
#
# The container starts as root, gives /data to user 10001, and the node runs as that user without capabilities (tools/docker/entrypoint).
# Started as 10001:10001 it needs no capability at all. It writes to /data alone, and ends in order on SIGTERM. It is configured with
# arguments, with SLOTCORE_<DIRECTIVE> variables, or with a file: docker run ... slotcore /etc/slotcore.conf. Where the engine
# forbids io_uring the node uses epoll. To allow io_uring, which saves CPU time: --security-opt seccomp=conf/seccomp-io_uring.json.
ARG BUILD_IMAGE=rust:1.95-slim-bookworm
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
ARG PREBUILT=
ARG GUIDED=yes
WORKDIR /source
COPY . .
# Names of functions stay for reports of crashes; where they stand in the source does not.
ENV CARGO_PROFILE_RELEASE_STRIP=debuginfo
RUN mkdir -p /out && \
    if [ -n "$PREBUILT" ]; then program=target/image/$PREBUILT; \
    elif [ "$GUIDED" = no ]; then cargo build --release --locked && program=target/release/slotcore; \
    else apt-get update && apt-get install -y --no-install-recommends python3 && rustup component add llvm-tools && \
    program=$(tools/guided-build); fi && \
    cp "$program" /out/slotcore

FROM ${BASE_IMAGE}
# A base that has redis-cli already needs no packages.
RUN command -v redis-cli >/dev/null || { apt-get update && apt-get install -y --no-install-recommends redis-tools && \
    rm -rf /var/lib/apt/lists/* /var/log/apt /var/log/dpkg.log; }
# A new volume takes over the owner and the permissions of /data. Its group is root's, so that a root without capabilities may write there,
# too. Scripts and compose files that were written for Redis's image start redis-server.
RUN echo "slotcore:x:10001:10001::/data:/bin/sh" >>/etc/passwd && echo "slotcore:x:10001:" >>/etc/group && \
    mkdir -p /data /usr/local/bin && chown 10001:0 /data && chmod 775 /data && ln -s slotcore /usr/local/bin/redis-server
COPY tools/docker/entrypoint /usr/local/bin/slotcore-entrypoint
COPY --from=build /out/slotcore /usr/local/bin/slotcore
ENV NODE_ARGUMENTS_FILE=/dev/shm/slotcore-arguments
WORKDIR /data
VOLUME /data
EXPOSE 6379 16379
STOPSIGNAL SIGTERM
# While a cluster is formed its primaries wait two seconds before they serve.
HEALTHCHECK --interval=2s --timeout=4s --start-period=60s --retries=5 CMD ["slotcore", "health"]
ENTRYPOINT ["slotcore-entrypoint"]
