"""Creating models, converting them from PyTorch, local inference and export."""
