# The differences between the demonstration and a deployment.

x-readable-log: &readable-log
  environment: {ROOST_LOG_FORMAT: console}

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
    profiles: !reset []

  coordinator: *readable-log
  manager: *readable-log
