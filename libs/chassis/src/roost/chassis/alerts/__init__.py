"""Alert delivery: the channels, a queue for each, and their settings."""
