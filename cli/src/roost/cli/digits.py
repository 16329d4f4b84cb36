"""An alias of `roost.client.digits` for programs written against earlier releases."""

from roost.client.digits import CLASSES, Split, deal, load_digits, split_off_test, write_xy

__all__ = ["CLASSES", "Split", "deal", "load_digits", "split_off_test", "write_xy"]
