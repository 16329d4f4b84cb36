"""The checks of `roost doctor`, one module per subject, and those of `roost round verify`."""
