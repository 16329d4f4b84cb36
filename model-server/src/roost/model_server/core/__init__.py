"""The model server's decision logic. It is pure: no clock, I/O, randomness or logging."""
