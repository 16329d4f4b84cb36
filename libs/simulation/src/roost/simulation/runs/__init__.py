"""Stored simulation runs: their settings, sources, metrics and checkpoints."""
