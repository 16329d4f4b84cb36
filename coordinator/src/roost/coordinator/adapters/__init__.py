"""Adapters that handle files, messages and arrays for the coordinator's core."""
