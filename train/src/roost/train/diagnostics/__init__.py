"""Detection of common mistakes in training scripts."""
