"""Partitions, splits and statistics of training data."""
