"""Experiments between submission and round 1: approvals, the initial model and DP noise."""
