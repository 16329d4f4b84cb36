"""Parsing single cells: numbers, dates and categories."""
