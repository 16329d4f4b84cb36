"""Packing a project folder, and delivering it to devices for approval."""
