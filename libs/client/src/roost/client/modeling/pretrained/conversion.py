"""The public name of `roost.modeling.pretrained.conversion.load_classifier`."""

from roost.modeling.pretrained.conversion import load_classifier

__all__ = ["load_classifier"]
