"""The public name of `roost.modeling.graph_inference.predict_images`."""

from roost.modeling.graph_inference import predict_images

__all__ = ["predict_images"]
