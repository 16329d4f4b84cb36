"""Client state: the objects that stay on a device and continue from round to round."""
