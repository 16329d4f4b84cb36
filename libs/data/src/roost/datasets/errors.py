"""The error of this package."""

from roost.tables import TableError


class DatasetError(TableError):
    """Data cannot be prepared for a model. The message names the cause and the fix."""
