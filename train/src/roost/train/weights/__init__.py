"""Tensors and the files that store them."""
