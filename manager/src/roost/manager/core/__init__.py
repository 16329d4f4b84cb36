"""The manager's decision logic, free of I/O, clocks, randomness and logging."""
