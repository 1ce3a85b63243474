version: 2
updates:
  - package-ecosystem: gomod
    directories: ["/", "/cluster-test", "/examples/*"]
    schedule:
      interval: weekly
    groups:
      etcd: # they must have one version; see embed/internal/etcdpatch/DESIGN.md
        patterns: ["go.etcd.io/*"]
    ignore:
      - dependency-name: go.etcd.io/etcd/*
        update-types: [version-update:semver-minor, version-update:semver-major]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
