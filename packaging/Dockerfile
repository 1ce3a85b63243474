# docker build -f packaging/Dockerfile -t peer .      at the root of the repository
FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY . .
ARG TARGETARCH
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    mkdir -p /own/var/lib/peer /own/run/peer /doc && \
    cp LICENSE /doc/ && go run ./cmd/notices ./cmd/peer >/doc/NOTICES && \
    CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -ldflags='-s -w' -o /peer ./cmd/peer && \
    GOARCH=$TARGETARCH packaging/sbom /peer >/doc/sbom.cdx.json

FROM scratch
COPY --from=build /peer /usr/bin/peer
COPY --from=build /doc/ /usr/share/doc/peer/
COPY --from=build --chown=10001:10001 /own/ /
USER 10001:10001
# In a directory of its own: a volume may belong to root, and be open to a group.
ENV PEER_DATA_DIR=/var/lib/peer/node
ENTRYPOINT ["/usr/bin/peer"]
CMD ["run"]
