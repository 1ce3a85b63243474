# Go modules are left to weekly.yml: this repository's modules must share their versions, and an update here would
# change only one of them.
version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
