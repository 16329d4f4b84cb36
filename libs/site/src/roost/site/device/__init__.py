"""A device owner's configuration: local proplets, allowed programs and data rules."""
