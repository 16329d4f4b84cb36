"""Importing a table into a data folder, with checks on its label and features."""
