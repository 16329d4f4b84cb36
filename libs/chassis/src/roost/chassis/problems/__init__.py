"""Tracking, publishing and alerting of the problems that a service owns."""
