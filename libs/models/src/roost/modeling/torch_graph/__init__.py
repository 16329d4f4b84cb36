"""Conversion of PyTorch modules to the training guest's graph format (specs/graph.md)."""
