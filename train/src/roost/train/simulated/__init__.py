"""The script's side of a simulation: workers, their files and `@fl.cache`."""
