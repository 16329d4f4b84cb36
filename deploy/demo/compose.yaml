# A demonstration, as a Compose project with its own volumes. In this folder: `docker compose up --build --wait`.
# It adds the phone bridge and an MQTT port without passwords, so do not use it for real data.
# See docs/guides/operations/deployment.md.

name: roost-demo

include:
  - path: [../../compose.yaml, overrides.yaml]
