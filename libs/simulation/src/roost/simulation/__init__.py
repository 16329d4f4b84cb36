"""Federated training on simulated devices, and hyperparameter tuning."""
