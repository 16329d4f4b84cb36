"""Translation of a graph model to ONNX, for inference."""
