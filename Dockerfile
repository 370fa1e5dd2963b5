# The program of `cargo xtask dist`, and nothing else. docs/guides/install.md says how the image is built and run.

# On an older system than most machines have, so that the archive, too, runs on them.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# The engine is not sent the history, from which `outbox --version` would know it.
ARG OUTBOX_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo xtask dist archive deb --into /archive

# `docker build --target archive --output . .` writes the archive and the Debian package. A release
# replaces this stage with its own archives: `--build-context archive=DIRECTORY`.
FROM scratch AS archive
COPY --from=build /archive/*.tar.gz /archive/*.deb /archive/SHA256SUMS /

# On the builder's own processor, so that an image for another one needs no emulator.
FROM --platform=$BUILDPLATFORM debian:13-slim AS unpack
ARG TARGETARCH
WORKDIR /unpack
COPY --from=archive /*-linux.tar.gz ./
RUN tar -xzf outbox-*-"$(echo "$TARGETARCH" | sed 's/amd64/x86_64/; s/arm64/aarch64/')"-linux.tar.gz --strip-components 1
# Whatever configuration is mounted takes the place of this one. Only one daemon runs in a container, so both may have
# the same address for `outbox health`.
RUN mkdir -p home/outbox-data \
    && printf '[relay]\nlisten = "127.0.0.1:9187"\n\n[broker]\nhttp_listen = "127.0.0.1:9187"\n' > home/outbox.toml

FROM gcr.io/distroless/cc-debian13:nonroot
COPY --from=unpack /unpack/LICENSE* /usr/share/doc/outbox/
COPY --from=unpack /unpack/outbox /usr/local/bin/
COPY --from=unpack --chown=65532:65532 /unpack/home /outbox
# A number, for Kubernetes cannot tell by a name that it is not root.
USER 65532:65532
WORKDIR /outbox
VOLUME /outbox/outbox-data
# Probes and metrics, and the dashboard. Both stay on loopback unless configured otherwise.
EXPOSE 9187 9189
HEALTHCHECK --interval=10s --timeout=6s --start-period=20s CMD ["outbox", "health"]
ENTRYPOINT ["outbox"]
CMD ["relay"]
