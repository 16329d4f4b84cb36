"""The public names of `roost.client.digits`, with which the examples partition their data."""

from roost.client.digits import Split, partition_non_iid

__all__ = ["Split", "partition_non_iid"]
