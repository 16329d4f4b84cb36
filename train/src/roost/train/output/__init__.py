"""A script's printed output: progress, warnings and their suppression."""
