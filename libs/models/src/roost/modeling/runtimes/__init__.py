"""The halves of the model types that create, run and export models; `base` is the interface."""
