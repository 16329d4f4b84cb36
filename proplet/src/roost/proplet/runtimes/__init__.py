"""Task runtimes: ``wasm`` for guests and ``program`` for owner-approved commands."""
