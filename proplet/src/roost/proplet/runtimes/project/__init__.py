"""Delivered projects: their storage, the owner's decisions, and their environments."""
