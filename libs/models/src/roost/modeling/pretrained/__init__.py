"""Conversion of Hugging Face and timm models to classifiers that devices can fine-tune."""
