"""Detection of the containers in Roost's `compose.yaml`."""

import os


def is_in_compose_container() -> bool:
    """Return whether `ROOST_SUPERVISOR` marks this process as running under Compose."""
    return os.environ.get("ROOST_SUPERVISOR") == "compose"
