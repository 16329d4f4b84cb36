"""The public entry point of `roost.supervisor.readiness`."""

from roost.supervisor.readiness import main

if __name__ == "__main__":
    main()
