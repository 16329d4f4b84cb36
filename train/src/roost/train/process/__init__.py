"""The lifetime of a script's process: restarts, debugging and exit."""
