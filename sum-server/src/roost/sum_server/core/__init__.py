"""The sum server's decision logic."""
