"""The message of a successful start."""

from roost.site.reporting import SuccessMessage

UP = SuccessMessage("Roost is up: {proplets} on {url}, state in {folder}")
