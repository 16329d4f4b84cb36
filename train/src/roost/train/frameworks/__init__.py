"""Adapters for the models of each machine learning library."""
