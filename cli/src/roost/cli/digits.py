"""An alias of `roost.client.digits` for programs written against earlier releases."""

# Compatibility: 0.1.0

from roost.client.digits import (
    CLASSES,
    Split,
    load_digits,
    partition_non_iid,
    split_off_test,
    write_xy,
)

__all__ = ["CLASSES", "Split", "load_digits", "partition_non_iid", "split_off_test", "write_xy"]
