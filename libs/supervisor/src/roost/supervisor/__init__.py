"""A complete Roost on this machine, as `roost up` runs it."""
