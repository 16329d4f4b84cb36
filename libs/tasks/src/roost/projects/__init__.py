"""Project bundles: the format in which a folder of Python code is sent to devices."""
