# The program of `cargo xtask dist`, and nothing else. docs/guides/install.md says how the image is built and run.

# On an older system than most machines have, so that the archive, too, runs on them.
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
# The engine is not sent the history, from which `outbox --version` would know it.
ARG OUTBOX_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo xtask dist archive deb --into /archive
RUN mkdir /unpacked && tar -xzf /archive/*.tar.gz --strip-components 1 -C /unpacked
# Whatever configuration is mounted takes the place of this one. Only one daemon runs in a container, so both may have
# the same address for `outbox health`.
RUN mkdir -p /outbox/outbox-data \
    && printf '[relay]\nlisten = "127.0.0.1:9187"\n\n[broker]\nhttp_listen = "127.0.0.1:9187"\n' > /outbox/outbox.toml

# `docker build --target archive --output . .` writes the archive and the Debian package.
FROM scratch AS archive
COPY --from=build /archive/*.tar.gz /archive/*.deb /archive/SHA256SUMS /

FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /unpacked/LICENSE* /usr/share/doc/outbox/
COPY --from=build /unpacked/outbox /usr/local/bin/
COPY --from=build --chown=65532:65532 /outbox /outbox
# A number, for Kubernetes cannot tell by a name that it is not root.
USER 65532:65532
WORKDIR /outbox
VOLUME /outbox/outbox-data
# Probes and metrics, and the dashboard. Both stay on loopback unless configured otherwise.
EXPOSE 9187 9189
HEALTHCHECK --interval=10s --timeout=6s --start-period=20s CMD ["outbox", "health"]
ENTRYPOINT ["outbox"]
CMD ["relay"]
