"""Inferring column types, and reading a table's rows with them."""
