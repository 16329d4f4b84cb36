"""The options and terminal output of `roost demo` and `roost try`."""
