# Runs a broker, all services and three proplets in containers: `docker compose up --build --wait`.
# Optional settings: ROOST_ADDRESS is the address that ports are published on (default: loopback), and
# ROOST_HOST is the name that other machines use for this one. `--profile phones` adds the phone bridge.
# See docs/guides/operations/deployment.md.

name: roost

x-container: &container
  user: "10001:10001"
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 15s
  cpus: 1.0
  mem_limit: 512m
  pids_limit: 256
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

# A short interval keeps `up --wait` fast; `start_interval` would require Docker 25.
x-probe: &probe
  interval: 5s
  timeout: 5s
  retries: 12
  start_period: 60s

# A raw socket avoids importing Python's HTTP and TLS modules, so the check takes milliseconds.
x-healthz: &healthz
  <<: *probe
  test:
    - CMD
    - python
    - -ISc
    - "from socket import create_connection as to; s = to(('127.0.0.1', 8080), 4);
      s.sendall(b'GET /healthz HTTP/1.0\\n\\n'); assert b' 200 ' in s.makefile('rb').read()[:16]"

x-proplet: &proplet
  <<: *container
  image: roost-proplet
  command: [python, -m, roost.proplet]
  healthcheck: *healthz
  mem_limit: 1g

# Only `set-up` fills this volume from its image: concurrent copies fail on each other's directories.
x-site: &site
  type: volume
  source: site
  target: /roost/broker
  volume: {nocopy: true}

# One service builds each image, because concurrent builds of a tag fail. The others never pull it.
services:
  # Runs once to create certificates, users, ACLs, per-service passwords and the proplets' digits data.
  # Existing files are kept. Other containers wait for these files instead of using `depends_on`, as podman
  # does not restart a container whose dependency has exited. `up --wait` needs one dependent: `operator`.
  # It also runs the commands that need the site's files: `docker compose run --rm set-up roost user list`.
  set-up:
    <<: *container
    image: roost-cli
    build:
      context: .
      args: {PACKAGE: roost-cli}
    command: [set-up, --phones]
    restart: "no"
    environment:
      ROOST_SETTINGS: /roost/operator/roost.env
      ROOST_STATE: /roost
      ROOST_SUPERVISOR: compose
      ROOST_WORKLOADS: /workloads
      ROOST_HOST: ${ROOST_HOST:-}
    volumes:
      - ./workloads:/workloads:ro
      - site:/roost/broker
      - authority:/roost/broker/authority
      - services:/roost/broker/services
      - people:/roost/broker/people
      - invites:/roost/broker/invites
      - manager:/roost/manager
      - model-server:/roost/model-server
      - coordinator:/roost/coordinator
      - sum-server:/roost/sum-server
      - dashboard:/roost/dashboard
      - ios-bridge:/roost/ios-bridge
      - operator:/roost/operator
      - test-data:/roost/data
      - proplet-1:/roost/proplets/proplet-1
      - proplet-2:/roost/proplets/proplet-2
      - proplet-3:/roost/proplets/proplet-3

  broker:
    <<: *container
    image: roost-broker
    build: {context: ., target: broker}
    command: [with-reload, /roost/broker, mosquitto, -c, /roost/broker/mosquitto.conf]
    stop_grace_period: 60s  # mosquitto writes its entire store on shutdown
    healthcheck:
      <<: *probe
      test: [CMD, mosquitto_pub, -V, "5", -p, "1883", -q, "1", -t, replies/probe/launch, -n]
    mem_limit: 1g
    ports:
      - ${ROOST_ADDRESS:-127.0.0.1}:8883:8883
      - ${ROOST_ADDRESS:-127.0.0.1}:8884:8884
    volumes:
      - {<<: *site, read_only: true}
      - store:/roost/broker/store

  # Enrolls invited devices and gives each a broker user. Create invitations with
  # `docker compose exec join-server roost device invite`. This container has neither the CA's key nor
  # any user's password.
  join-server:
    <<: *container
    image: roost-cli
    pull_policy: never
    command: [roost, broker, join-server]
    healthcheck:
      <<: *probe
      interval: 10s
      test:
        - CMD
        - python
        - -c
        - "import ssl; from urllib.request import urlopen; urlopen('https://localhost:8885/v1/ca.pem', timeout=4,
          context=ssl.create_default_context(cafile='/roost/broker/ca.pem'))"
    environment:
      ROOST_STATE: /roost
      ROOST_SUPERVISOR: compose
      ROOST_MDNS: "off"
      ROOST_AFTER: /roost/broker/acl
    ports:
      - ${ROOST_ADDRESS:-127.0.0.1}:8885:8885
    volumes:
      - ./workloads:/workloads:ro
      - *site
      - invites:/roost/broker/invites

  manager:
    <<: *container
    image: roost-manager
    build:
      context: .
      args: {PACKAGE: roost-manager}
    command: [python, -m, roost.manager]
    healthcheck: *healthz
    environment:
      ROOST_SETTINGS: /roost/manager/roost.env
      ROOST_STATE_DIR: /roost/manager
      ROOST_WORKLOADS: /workloads
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes:
      - ./workloads:/workloads:ro
      - manager:/roost/manager

  model-server:
    <<: *container
    image: roost-model-server
    build:
      context: .
      args: {PACKAGE: roost-model-server}
    command: [python, -m, roost.model_server]
    healthcheck: *healthz
    environment:
      ROOST_SETTINGS: /roost/model-server/roost.env
      ROOST_STATE_DIR: /roost/model-server
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes: ["model-server:/roost/model-server"]

  coordinator:
    <<: *container
    image: roost-coordinator
    build:
      context: .
      args: {PACKAGE: roost-coordinator}
    command: [python, -m, roost.coordinator]
    healthcheck: *healthz
    environment:
      ROOST_SETTINGS: /roost/coordinator/roost.env
      ROOST_STATE_DIR: /roost/coordinator
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes: ["coordinator:/roost/coordinator"]

  sum-server:
    <<: *container
    image: roost-sum-server
    build:
      context: .
      args: {PACKAGE: roost-sum-server}
    command: [python, -m, roost.sum_server]
    healthcheck: *healthz
    environment:
      ROOST_SETTINGS: /roost/sum-server/roost.env
      ROOST_STATE_DIR: /roost/sum-server
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes: ["sum-server:/roost/sum-server"]

  # The dashboard and REST API, at http://127.0.0.1:8080.
  dashboard:
    <<: *container
    image: roost-cli
    pull_policy: never
    command: [python, -m, roost.dashboard]
    healthcheck: *healthz
    environment:
      ROOST_SETTINGS: /roost/dashboard/roost.env
      ROOST_STATE_DIR: /roost/dashboard
      ROOST_HTTP_PORT: "8080"
      ROOST_DASHBOARD_HOST: 0.0.0.0
      ROOST_DASHBOARD_PORT: "8081"
      ROOST_LOG_FORMAT: json
    ports:
      - ${ROOST_ADDRESS:-127.0.0.1}:8080:8081
    volumes: ["dashboard:/roost/dashboard"]

  # Serves phones over HTTPS on port 8470, and the CA certificate for them on 8471. Create invitations with
  # `docker compose run --rm set-up roost device phone invite NAME`.
  ios-bridge:
    <<: *container
    profiles: [phones]
    image: roost-ios-bridge
    build:
      context: .
      args: {PACKAGE: roost-ios-bridge}
    command: [python, -m, roost.ios_bridge]
    depends_on:  # It must not start while `set-up` replaces its certificate and URL.
      set-up: {condition: service_completed_successfully}
    healthcheck: *healthz
    environment:
      ROOST_SETTINGS: /roost/ios-bridge/roost.env
      ROOST_STATE_DIR: /roost/ios-bridge
      ROOST_HOST: ${ROOST_HOST:-}  # Compose recreates the container when this changes.
      ROOST_MDNS: "off"
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    ports:
      - ${ROOST_ADDRESS:-127.0.0.1}:8470:8470
      - ${ROOST_ADDRESS:-127.0.0.1}:8471:8471
    volumes: ["ios-bridge:/roost/ios-bridge"]

  # Publishes an initial model and serves the training guest. It also runs `roost` commands with
  # operator permissions: `docker compose run --rm operator roost round start`.
  operator:
    <<: *container
    image: roost-cli
    pull_policy: never
    command: [operate]
    depends_on:
      set-up: {condition: service_completed_successfully}
    healthcheck:
      <<: *probe
      test: [CMD, test, -e, /roost/operator/has-model]
    environment:
      ROOST_SETTINGS: /roost/operator/roost.env
      ROOST_STATE: /roost
      ROOST_SUPERVISOR: compose
      ROOST_DESK_IMAGES: /roost/images
      ROOST_DESK_PROPLETS: proplet-1,proplet-2,proplet-3
    volumes:
      - operator:/roost/operator
      - images:/roost/images

  proplet-1:
    <<: *proplet
    build:
      context: .
      args: {PACKAGE: roost-proplet}
    environment:
      ROOST_SETTINGS: /roost/proplets/proplet-1/roost.env
      ROOST_PROPLET_ID: proplet-1
      ROOST_TRUST_SITE: "true"
      ROOST_SUPERVISOR: compose
      ROOST_STATE_DIR: /roost/proplets/proplet-1/state
      ROOST_DATA_DIR: /roost/proplets/proplet-1/data
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes: ["proplet-1:/roost/proplets/proplet-1"]

  proplet-2:
    <<: *proplet
    pull_policy: never
    environment:
      ROOST_SETTINGS: /roost/proplets/proplet-2/roost.env
      ROOST_PROPLET_ID: proplet-2
      ROOST_TRUST_SITE: "true"
      ROOST_SUPERVISOR: compose
      ROOST_STATE_DIR: /roost/proplets/proplet-2/state
      ROOST_DATA_DIR: /roost/proplets/proplet-2/data
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes: ["proplet-2:/roost/proplets/proplet-2"]

  proplet-3:
    <<: *proplet
    pull_policy: never
    environment:
      ROOST_SETTINGS: /roost/proplets/proplet-3/roost.env
      ROOST_PROPLET_ID: proplet-3
      ROOST_TRUST_SITE: "true"
      ROOST_SUPERVISOR: compose
      ROOST_STATE_DIR: /roost/proplets/proplet-3/state
      ROOST_DATA_DIR: /roost/proplets/proplet-3/data
      ROOST_HTTP_PORT: "8080"
      ROOST_LOG_FORMAT: json
    volumes: ["proplet-3:/roost/proplets/proplet-3"]

volumes:
  site:
  store:
  authority:
  services:
  people:
  invites:
  manager:
  model-server:
  coordinator:
  sum-server:
  dashboard:
  ios-bridge:
  operator:
  images:
  test-data:
  proplet-1:
  proplet-2:
  proplet-3:
