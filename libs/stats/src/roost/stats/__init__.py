"""Federated statistics: analyses of the devices' tables, computed from secure sums."""
