"""Collecting JSON readings into a table."""
