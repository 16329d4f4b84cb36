"""The former name of `roost.cli.readiness`, which installed systemd units still run."""

# Stored: 0.1.0

from roost.supervisor.readiness import main

if __name__ == "__main__":
    main()
