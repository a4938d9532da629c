# GitHub added this runner after the release of actionlint that dev/deps.sh installs.
self-hosted-runner:
  labels: [macos-15-intel]
