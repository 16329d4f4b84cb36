"""Child process supervision: starting, restarting, logging and inspecting processes."""
