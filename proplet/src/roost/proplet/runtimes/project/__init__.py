"""Receiving delivered projects, and installing the approved ones."""
