"""Hyperparameter tuning: generating trials, pruning poor ones and suggesting next steps."""
