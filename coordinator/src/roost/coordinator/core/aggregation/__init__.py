"""Support for aggregation strategies: their lookup, settings and arithmetic.

The strategies themselves are in `strategies`, where every module is a strategy.
"""
