"""Collection of labeled readings from a local broker."""
