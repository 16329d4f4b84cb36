"""The public names of `roost.modeling.graph_inference`."""

from roost.modeling.graph_inference import predict_images, predict_series, predict_texts

__all__ = ["predict_images", "predict_series", "predict_texts"]
