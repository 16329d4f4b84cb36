"""Model schemas: merging them across devices, and encoding rows with them."""
