"""Appending rows to an imported table (rules TABLE-030 to TABLE-036)."""
