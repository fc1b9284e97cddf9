# Build from the root of the repository:
#
#   docker build -f deploy/docker/Dockerfile --build-arg VERSION=$(git describe --always) -t forebay .

FROM --platform=$BUILDPLATFORM golang:1.26-trixie AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY cmd cmd
COPY fuse fuse
COPY system system
ARG TARGETARCH
ARG VERSION=dev
RUN CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -o /forebay \
      -ldflags "-s -w -X github.com/forebay/forebay/system/version.Version=$VERSION" ./cmd/forebay

FROM debian:trixie-slim
# A new volume gets the owner of the directory on which it is mounted.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates fuse3 \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 10001 forebay \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/forebay --shell /usr/sbin/nologin forebay \
 && install -d -o forebay -g forebay /var/lib/forebay /srv/forebay /ca /certs \
 && ln -s ../bin/forebay /usr/sbin/mount.fuse.forebay
COPY --from=build /forebay /usr/bin/forebay
COPY LICENSE /usr/share/doc/forebay/copyright
LABEL org.opencontainers.image.title="Forebay" \
      org.opencontainers.image.description="A distributed caching file system" \
      org.opencontainers.image.source="https://github.com/forebay/forebay" \
      org.opencontainers.image.licenses="Apache-2.0"
USER 10001:10001
# The default directories of masters and workers are below ./forebay.
WORKDIR /var/lib
ENTRYPOINT ["forebay"]
CMD ["help"]
