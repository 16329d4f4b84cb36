"""Helpers shared by the task commands."""
