"""The former name of `roost.cli.readiness`, which installed systemd units still run."""

from roost.supervisor.readiness import main

if __name__ == "__main__":
    main()
