"""Aliases of `roost.site` modules for programs written against earlier releases."""

# Compatibility: 0.1.0, for every module of this package.
