# syntax=docker/dockerfile:1
# A minimal non-root image without a shell or package manager. Build it from the repository root:
#
#   docker build -f cmd/noria/deploy/docker/Dockerfile -t noria .
#
# or "make docker", which stamps version and commit too. Time zones are in the binary.
# docs/tasks/operating.md has a "docker run" command that keeps state.
FROM --platform=$BUILDPLATFORM golang:1.27-bookworm AS build
ARG TARGETOS
ARG TARGETARCH
WORKDIR /src
COPY go.mod go.sum ./
RUN --mount=type=cache,target=/go/pkg/mod go mod download
COPY . .
ARG VERSION=
ARG COMMIT=
ARG DATE=
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath -buildvcs=false \
    -ldflags "-s -w -X main.stampVersion=$VERSION -X main.stampCommit=$COMMIT -X main.stampDate=$DATE" \
    -o /out/noria ./cmd/noria \
    && CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH cmd/noria/deploy/licenses.sh >/out/THIRD_PARTY_LICENSES \
    && mkdir /out/state /out/tmp /out/bin && ln -s /noria /out/bin/ratelimit && ln -s /noria /out/bin/noria

FROM scratch
# CA certificates for upstreams, JWKS endpoints and collectors.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/noria /noria
# noria on the PATH, for kubectl exec, and the name by which Envoy Gateway and Envoy AI Gateway start their rate limit service.
COPY --from=build /out/bin/ /bin/
COPY --from=build --chown=65532:65532 --chmod=0700 /out/state /var/lib/noria
# For large request bodies that the gateway spills to disk.
COPY --from=build --chown=65532:65532 --chmod=0700 /out/tmp /tmp
COPY LICENSE /LICENSE
COPY --from=build /out/THIRD_PARTY_LICENSES /THIRD_PARTY_LICENSES
USER 65532:65532
# Gateway, gRPC, admin, API, gossip and peers. All listen on 127.0.0.1 unless a flag says otherwise.
EXPOSE 8080 8081 8082 8083 7946/tcp 7946/udp 7947
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 CMD ["/noria", "health"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/noria"]
CMD ["serve"]
