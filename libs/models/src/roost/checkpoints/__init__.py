"""Model files and Hugging Face checkpoint directories, read and written as streams."""
