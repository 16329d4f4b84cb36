"""The checkpoints from which an epoch loop resumes."""
