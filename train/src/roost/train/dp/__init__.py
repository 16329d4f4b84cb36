"""Differential privacy: DP-SGD and the checks of its assumptions."""
