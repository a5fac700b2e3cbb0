# syntax=docker/dockerfile:1
# The smallest service, as one static binary. Build it from the project's root: docker build -f docker/hello/Dockerfile -t convoke-hello .

FROM rust:1-slim-bookworm AS build
WORKDIR /source
COPY . .
# With `--target`, these flags do not apply to procedural macros, which cannot be linked statically.
ENV RUSTFLAGS="-C target-feature=+crt-static -C link-arg=-Wl,-z,pack-relative-relocs"
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/source/target \
    cargo build --locked --profile small --target host-tuple -p hello --bin hello && cp target/*/small/hello /hello

FROM scratch
# TLS connections to hosted services need the CA certificates.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# Without this file, a name in /etc/hosts resolves only to its first address.
COPY --from=build /etc/host.conf /etc/
COPY --from=build /hello /hello
USER 10001
# Listens on all addresses. A platform's own PORT replaces this one.
ENV PORT=8080
EXPOSE 8080
ENTRYPOINT ["/hello"]
