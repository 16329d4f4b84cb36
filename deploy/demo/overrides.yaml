# The differences between the demonstration and a deployment.

x-readable-log: &readable-log
  environment: {ROOST_LOG_FORMAT: console}

# A request can name the training guest as file:/guests/fl-client.wasm, instead of by its digest.
x-named-guest: &named-guest
  environment: {ROOST_FILE_IMAGES: /guests}
  volumes: ["./client-wasm/src/roost/client_wasm/fl-client.wasm:/guests/fl-client.wasm:ro"]

services:
  # The anonymous listener normally accepts connections only from inside the container. A published port
  # needs the container's network address, so Mosquitto runs with a temporary copy of its configuration.
  broker:
    command:
      - with-reload
      - /roost/broker
      - sh
      - -c
      - sed 's/^listener 1883 127.0.0.1/listener 1883 0.0.0.0/' /roost/broker/mosquitto.conf >/tmp/mosquitto.conf
        && exec mosquitto -c /tmp/mosquitto.conf
    ports:
      - 127.0.0.1:1883:1883  # Never ROOST_ADDRESS: this port grants full access without a password.

  ios-bridge:
    <<: *named-guest
    profiles: !reset []

  proplet-1: *named-guest
  proplet-2: *named-guest
  proplet-3: *named-guest

  coordinator: *readable-log
  manager: *readable-log
