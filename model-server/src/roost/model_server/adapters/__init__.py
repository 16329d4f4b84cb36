"""Adapters that handle files and messages for the model server's core."""
