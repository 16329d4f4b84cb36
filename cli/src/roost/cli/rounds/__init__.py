"""Rounds and experiments: options, progress and summaries."""
