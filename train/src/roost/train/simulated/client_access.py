"""Notification of each `fl` call whose result depends on the device or the round."""

from collections.abc import Callable

ACCESS_LISTENERS: list[Callable[[], None]] = []
"""The functions to call before such a call reads the task or the environment."""


def notify_access() -> None:
    """Call the listeners, which may remove themselves."""
    for listener in ACCESS_LISTENERS.copy():
        listener()
