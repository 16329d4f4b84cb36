"""The separate files of simulated devices: overlays where they work, and copies elsewhere."""
