"""The manager's I/O: broker, disk, registries and clock."""
