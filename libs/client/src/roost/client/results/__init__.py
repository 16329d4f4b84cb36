"""The stored results of an experiment, and the report that presents them."""
