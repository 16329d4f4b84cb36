"""The sum server's I/O adapters."""
