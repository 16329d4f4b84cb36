"""Finding good settings: which are tried, which are dropped, and what to try next."""
