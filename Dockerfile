# The images, for those who build with Docker or Buildah. `operator/image/release` makes them without either.
#
#   docker build -t vivace:VERSION .
#   docker build -t vivace-operator:VERSION --target operator .
#
# To try a node, with its ports published on this machine only:
#
#   docker run --rm --tmpfs /data:uid=10001 -p 127.0.0.1:3200:3200 -p 127.0.0.1:4317-4318:4317-4318 \
#       vivace:VERSION serve --data-dir /data --listen 0.0.0.0 --open
#
# `--platform linux/amd64,linux/arm64` cross-compiles, without emulation. `--build-context programs=DIR` takes prebuilt
# static programs. `--build-arg VIVACE_REVISION=$(git rev-parse HEAD)` is shown by `vivace --version`.

# A CA bundle and a package list for scanners; no shell and no libc.
ARG BASE=gcr.io/distroless/static-debian12

FROM --platform=$BUILDPLATFORM docker.io/library/rust:1.100-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv
WORKDIR /source
COPY . .
ARG TARGETARCH
ARG VIVACE_REVISION=unknown
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/source/target,sharing=locked \
    DIST=/dist operator/image/release programs "$TARGETARCH"

FROM scratch AS programs
ARG TARGETARCH
COPY --from=build /dist/programs/linux-$TARGETARCH/ /

FROM $BASE AS operator
COPY --from=programs /vivace-operator /
USER 10001:10001
ENTRYPOINT ["/vivace-operator"]

FROM $BASE AS node
COPY --from=programs /vivace /
USER 10001:10001
EXPOSE 3200 4317 4318
ENTRYPOINT ["/vivace"]
