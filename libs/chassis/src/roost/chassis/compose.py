"""Detection of the containers in Roost's `compose.yaml`."""

import os


def is_in_compose_container() -> bool:
    """Return whether this is a Compose container: read-only, and apart from broker and host."""
    return os.environ.get("ROOST_SUPERVISOR") == "compose"
