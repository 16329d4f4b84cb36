"""The selection and encoding of an update."""
