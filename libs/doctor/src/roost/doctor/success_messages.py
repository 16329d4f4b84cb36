"""The messages of checks that passed."""

from typing import Final

from roost.site.reporting import SuccessMessage

OK: Final = "ok"
"""The level of a `roost doctor` check that passed."""

# `roost doctor` prints "ok", the name of the check, and one of these.
PYTHON = SuccessMessage("{version} at {program}")
PLATFORM = SuccessMessage("{system}")
MACHINE_FEATURES = SuccessMessage("has a sandbox, overlays and private files; SELinux is {selinux}")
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
