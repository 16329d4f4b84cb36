"""The public functions for pretrained models."""
