"""Keeping long-running tasks on the devices that their declarations select."""
