"""Storing how a dataset was read, and applying that to later files."""
