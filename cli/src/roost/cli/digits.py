"""`roost.client.digits`, under the name by which programs for earlier releases import it."""

from roost.client.digits import CLASSES, Split, deal, load_digits, split_off_test, write_xy

__all__ = ["CLASSES", "Split", "deal", "load_digits", "split_off_test", "write_xy"]
