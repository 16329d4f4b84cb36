"""Terminal output for device owners."""
