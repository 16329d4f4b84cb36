"""Reason codes that accompany human-readable messages, so that no program parses the text.

On the wire they are optional strings: earlier releases omit them, and later ones may add more.
"""

from enum import StrEnum
from typing import Final

PROPLET_REMOVED: Final = "proplet_removed"
"""The `reason` of a task that failed because an operator removed the only proplet for it."""


class MessageCode(StrEnum):
    """The meaning of a task's message (``message_code``)."""

    PROPLETS_BUSY = "proplets_busy"
    """Every proplet that can run the task lacks a free slot or free memory."""
    AWAITING_TASKS = "awaiting_tasks"
    """The task depends on tasks that have not finished."""
    AWAITING_IMAGE = "awaiting_image"
    """The manager is resolving or inspecting the image, or copying it to the broker."""
    AWAITING_INPUT = "awaiting_input"
    """A topic that the service follows has no retained message, or the manager cannot copy it."""
    DESELECTED = "deselected"
    """A service was stopped on a device that its declaration no longer selects."""
    AWAITING_RETRY = "awaiting_retry"
    """An attempt failed or was lost, and another one follows."""
    AWAITING_RETRY_DECISION = "awaiting_retry_decision"
    """An attempt failed with this message, and the launch's consumer may still retry it."""
    AWAITING_CONFIRMATION = "awaiting_confirmation"
    """The task could spend a privacy budget, and its launcher has not confirmed it yet."""
    MANAGER_CONNECTING = "manager_connecting"
    """The manager has just connected and may not know all proplets yet."""
    UNKNOWN_PROPLET = "unknown_proplet"
    """The task is pinned to a proplet that has never connected."""
    UNKNOWN_LABEL = "unknown_label"
    """No known proplet has any of the selector's label names."""
    UNKNOWN_PROGRAM = "unknown_program"
    """No known proplet's owner has allowed the program."""
    NO_MATCHING_PROPLET = "no_matching_proplet"
    """No online proplet meets the task's requirements, for any other reason."""
    PROPLET_OFFLINE = "proplet_offline"
    """The task's proplet is not online."""
    PROPLET_UNAVAILABLE = "proplet_unavailable"
    """The task's proplet is drained, or its protocol version is incompatible."""
    START_UNANSWERED = "start_unanswered"
    """The device has not answered the request to start the task."""
    BUDGET_EXCEEDED = "budget_exceeded"
    """The task would exceed the privacy budget of a mount."""
    COMPONENT_UNSUPPORTED = "component_unsupported"
    """The image is a WebAssembly component, and the device runs only core modules."""
    NEEDS_CONSENT = "needs_consent"
    """The task may not read a dataset until the device's owner approves the open request."""
    CONSENT_WITHDRAWN = "consent_withdrawn"
    """The device's owner withdrew or rejected the consent that the task needs."""


class OfflineCode(StrEnum):
    """The reason that a proplet is offline (``why_code``)."""

    STOPPED = "stopped"
    """It disconnected cleanly."""
    UPDATING = "updating"
    """It disconnected cleanly to start another release of Roost."""
    LOST = "lost"
    """Its connection ended without a clean disconnect."""


class TroubleCode(StrEnum):
    """The fault that keeps a proplet from taking tasks (``trouble_code``)."""

    DISK_FULL = "disk_full"
    """Its disk has no space or inodes left, or its quota is exhausted."""
