# Zensical configuration. Use it through `make docs` or scripts/docs_site.py, which stages this
# directory as `pages/`, and the other files that it links to as `pages/repository/`.
site_name: Roost
site_description: A federated learning framework and task runner for edge devices
site_url: !ENV [DOCS_URL, "http://127.0.0.1:8000/"]
dev_addr: 127.0.0.1:8000
docs_dir: pages
site_dir: site

theme:
  font: false  # The site loads nothing from other hosts.
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

validation:
  invalid_links: true
  invalid_link_anchors: true

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search
  - llmstxt:
      full_output: llms-full.txt
      sections:
        Getting started: [getting-started/*.md]
        Guides: [guides/*.md]
        Concepts: [concepts/*.md]
        Reference: [reference/*.md]

nav:
  - Home: index.md
  - Getting started:
      - getting-started/installation.md
      - getting-started/quickstart.md
      - getting-started/pytorch.md
      - getting-started/phones.md
      - getting-started/csv.md
      - getting-started/boosted-trees.md
      - getting-started/statistics.md
      - getting-started/sensor-service.md
      - getting-started/serving.md
      - getting-started/python-workload.md
      - getting-started/add-a-device.md
      - getting-started/coming-from-flower.md
      - getting-started/coming-from-propeller.md
  - Guides:
      - Experiments:
          - guides/training/experiments.md
          - guides/training/evaluation.md
          - guides/training/reports.md
          - guides/training/promotion.md
          - guides/training/new-classes.md
          - guides/training/tuning.md
          - guides/training/strategies.md
          - guides/training/stragglers.md
          - guides/training/removed-devices.md
      - Training scripts:
          - guides/training/scripts.md
          - guides/training/simulation.md
          - guides/training/projects.md
          - guides/training/slurm-and-containers.md
          - guides/training/client-state.md
          - guides/training/fine-tuning.md
          - guides/training/flower.md
      - Models without a script:
          - guides/training/tabular-data.md
          - guides/training/trees.md
          - guides/training/risk.md
          - guides/training/images-text-series.md
          - guides/training/pytorch-on-devices.md
          - guides/training/pretrained-models.md
      - Sensors and serving:
          - guides/training/sensor-feeds.md
          - guides/training/forecasts-and-anomalies.md
          - guides/training/inference.md
      - Statistics:
          - guides/statistics/analyses.md
          - guides/statistics/regression.md
          - guides/statistics/data-dictionary.md
          - guides/statistics/prediction-models.md
      - Privacy:
          - guides/privacy/secure-aggregation.md
          - guides/privacy/differential-privacy.md
          - guides/privacy/data-owners.md
          - guides/privacy/disclosure-control.md
      - Tasks:
          - guides/tasks/commands.md
          - guides/tasks/services.md
          - guides/tasks/wasm-guests.md
          - guides/tasks/workloads.md
          - guides/tasks/streams.md
          - guides/tasks/local-broker.md
          - guides/python-client.md
      - Devices:
          - guides/devices/enrollment.md
          - guides/devices/macos-windows.md
          - guides/devices/phones.md
          - guides/devices/javascript.md
          - guides/devices/swift.md
          - guides/devices/mqtt-clients.md
      - Deployment:
          - guides/operations/running.md
          - guides/operations/deployment.md
          - guides/operations/cloud-vm.md
          - guides/operations/kubernetes.md
          - guides/operations/public-url.md
          - guides/operations/broker.md
          - guides/operations/users.md
          - guides/operations/sites.md
      - Operations:
          - guides/operations/dashboard.md
          - guides/operations/monitoring.md
          - guides/operations/troubleshooting.md
          - guides/operations/backup.md
          - guides/operations/upgrading.md
          - guides/operations/sizing.md
          - guides/operations/external-storage.md
          - guides/operations/high-availability.md
      - Examples: repository/examples/README.md
  - Concepts:
      - concepts/architecture.md
      - concepts/round-lifecycle.md
      - concepts/task-lifecycle.md
      - concepts/code-walkthrough.md
      - concepts/fault-tolerance.md
      - concepts/threat-model.md
      - concepts/glossary.md
  - Reference:
      - reference/cli.md
      - repository/cli/COMMANDS.md
      - reference/client.md
      - reference/train.md
      - reference/simulation.md
      - reference/strategy-api.md
      - reference/rest-api.md
      - reference/models.md
      - reference/scripts-and-projects.md
      - reference/sensor-feeds.md
      - reference/tasks.md
      - reference/devices.md
      - reference/administration.md
      - reference/servers.md
      - reference/data-formats.md
      - reference/mappings.md
      - reference/statistics.md
      - reference/privacy.md
      - reference/dp-sgd-checks.md
      - reference/training-guest.md
      - reference/operators.md
      - reference/settings.md
      - reference/metrics.md
      - reference/error-codes.md
      - reference/compatibility.md
      - reference/brokers.md
      - reference/platforms.md
      - reference/public-api.md
      - reference/experiments.md
      - Benchmarks: repository/benchmarks/results.md
      - Changelog: repository/CHANGELOG.md
      - Security policy: repository/SECURITY.md
  - Specifications:
      - repository/specs/README.md
      - repository/specs/wire.md
      - repository/specs/redelivery.md
      - repository/specs/task-protocol.md
      - repository/specs/round-protocol.md
      - repository/specs/phone.md
      - repository/specs/guest.md
      - repository/specs/graph.md
      - repository/specs/datasets.md
      - repository/specs/checkpoints.md
      - repository/specs/private-sums.md
      - repository/specs/joining.md
      - repository/specs/public-url.md
      - repository/specs/api.md
      - repository/specs/audit.md
      - repository/specs/data-owner.md
      - repository/specs/boards.md
      - repository/specs/broker.md
      - repository/specs/budgets.md
      - repository/specs/compatibility.md
      - repository/specs/differential-privacy.md
      - repository/specs/hostile-input.md
      - repository/specs/images.md
      - repository/specs/object-storage.md
      - repository/specs/programs.md
      - repository/specs/projects.md
      - repository/specs/provenance.md
      - repository/specs/ready-devices.md
      - repository/specs/seeds.md
      - repository/specs/client-state.md
      - repository/specs/standby.md
      - repository/specs/storage.md
      - repository/specs/statistics.md
      - repository/specs/fits.md
      - repository/specs/boosting.md
      - repository/specs/data-dictionary.md
      - repository/specs/streams.md
      - repository/specs/tables.md
      - repository/specs/series.md
      - repository/specs/teams.md
      - repository/specs/uneven-fleets.md
      - repository/specs/updating.md
      - repository/specs/upkeep.md
      - repository/specs/workloads.md
  - Development:
      - repository/CONTRIBUTING.md
      - development/simulation.md
      - Decision records: repository/specs/adr/README.md
