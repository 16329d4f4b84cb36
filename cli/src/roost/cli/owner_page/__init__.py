"""The web page on which a device's owner reviews projects, and manages data and models."""
