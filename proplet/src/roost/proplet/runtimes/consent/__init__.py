"""Requests for the owner's consent to read a dataset, and the owner's trust in the site."""
