"""The workers that run a training script for simulated devices."""
