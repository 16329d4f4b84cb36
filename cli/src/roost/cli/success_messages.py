"""The messages with which commands report success.

Users stop investigating when they read one, so each states only what was actually confirmed. They
are all defined here. For each, a test in `tests/cli/test_success_messages.py` breaks the condition
and checks that a different message appears.
"""

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class SuccessMessage:
    """A success message template.

    Attributes:
        text: The format string.
    """

    text: str

    def __call__(self, **facts: object) -> str:
        """Return the message with its placeholders filled in."""
        return self.text.format(**facts)


OK: Final = "ok"
"""The level of a `roost doctor` check that passed."""

# `roost doctor` prints "ok", the name of the check, and one of these.
PYTHON = SuccessMessage("{version} at {program}")
PLATFORM = SuccessMessage("{system}")
WHEEL = SuccessMessage("{version}")
GUEST = SuccessMessage("blob:operator/{digest}")
MOSQUITTO = SuccessMessage("{version} at {program}")
MOSQUITTO_PUB = SuccessMessage("{program}")
OPEN_FILES = SuccessMessage("{here} here, {up} for `roost up`: its broker needs one per client")
DISK = SuccessMessage("{free} MB free at {place}")
MEMORY = SuccessMessage("{memory} MB, {cpus} CPUs")
NO_PROGRAMS = SuccessMessage("none allowed (`roost program allow`)")
PROGRAMS = SuccessMessage("{names}; sandboxed with bubblewrap")
CERTIFICATE = SuccessMessage("expires {at:%Y-%m-%d}, in {days} days")
LOCAL_NETWORK = SuccessMessage("{found}")
INSTANCE = SuccessMessage("{folder} {about}")
BROKER = SuccessMessage("{url} is reachable and supports MQTT 5")
BROKER_FEATURES = SuccessMessage("{features}: all supported")
PORT = SuccessMessage("held by {holder}")
SERVICE = SuccessMessage("running, and has reported its state")
MACHINE = SuccessMessage("{role}, with the latest users and certificates")
OBJECT_STORE = SuccessMessage(
    "{location} is reachable, and allows listing, writing, reading and deleting"
)
LAST_REFUSAL = SuccessMessage("{reason}")
PROPLETS = SuccessMessage("{names}")
DEVICE_RUNNING = SuccessMessage("running with pid {pid}")
DEVICE_BROKER = SuccessMessage(
    "{place} is reachable, and is the broker that this device enrolled with"
)
UPSTREAM = SuccessMessage("{url} is reachable; this site is {name} there")

# Rounds and experiments.
ROUND = SuccessMessage(
    "round {round} completed: {model} from {updates} over {samples} samples in {seconds:.1f} s"
)
EXPERIMENT = SuccessMessage("experiment {name}: completed, {done} of {rounds} rounds")

# Tasks, services and programs.
TASK_ON_ALL = SuccessMessage("task {task} succeeded on {where}")
TASK_ON_SOME = SuccessMessage("{succeeded} of {proplets} proplets succeeded")
TASK_ON_DEVICE = SuccessMessage("done")
UPDATED = SuccessMessage("updated: {devices} of {devices} devices have the new version")
GUEST_RUN = SuccessMessage("succeeded")
KAFKA_TASK = SuccessMessage("{task}: done")

# Starting, verifying and restoring.
UP = SuccessMessage("Roost is up: {proplets} on {url}, state in {folder}")
ROUND_VERIFIED = SuccessMessage(
    "{model} is the result of applying {strategy} to these updates on {base}, bit for bit: {digest}"
)
SIGNED = SuccessMessage("{image} is signed by {key}")
RESTORED = SuccessMessage("{folder} was restored to its state at {at:%Y-%m-%d %H:%M} UTC")
