"""The runtimes and capabilities of a proplet, and which an image needs (rules TASK-110 ff.)."""

from collections.abc import Collection
from typing import Final

WASM: Final = "wasm"
"""Runtime for WebAssembly guests from a registry, a blob or a file."""
COMPONENTS: Final = "wasi-preview2"
"""Runtime for guests that are WASI 0.2 components, in addition to core modules."""
GUEST_OPTIONS: Final = "guest-options"
"""Capability: a task can call a guest's exported function, or give it a writable root."""
PROGRAM: Final = "program"
"""Runtime for commands that the device owner allowed, as listed in ``Presence.programs``."""
STREAMS: Final = "streams"
"""Capability: programs can read MQTT topics."""
EXTENDED_STREAMS: Final = "streams-2"
"""Capability: streams with binary payloads, overlapping filters, local topics or no input."""
SERVICES: Final = "services"
"""Capability: the proplet restarts services when they exit."""
HEALTH: Final = "health"
"""Capability: the proplet runs health checks on services."""
SHARES: Final = "shares"
"""Capability: the proplet can share a stream's messages with others that run the same task."""
LOGS: Final = "logs"
"""Capability: the proplet stores the output of programs."""
SUMS: Final = "sums"
"""Capability: the proplet can mask its values for a secure sum."""
INT32_SUMS: Final = "sums-int32"
"""Capability: the proplet can contribute to a secure sum of type int32."""
FOLLOW_UPS: Final = "follow-ups"
"""Capability: a task with `linger_s` runs its program again for further secure sums."""
PROJECTS: Final = "projects"
"""Capability: the proplet receives projects for its owner to review."""
CONSENTS: Final = "consents"
"""Capability: the proplet receives requests for its owner's consent to read a dataset."""
COMPILE_ONLY: Final = "ROOST_COMPILE_ONLY"
"""Environment variable for a task without outputs: compile the guest, but do not run it."""
PROGRAM_SCHEME: Final = f"{PROGRAM}:"
DELIVERY_IMAGE: Final = f"{PROGRAM_SCHEME}roost-delivery"
"""The built-in program that stores a project on a proplet with the `projects` capability."""
CONSENT_IMAGE: Final = f"{PROGRAM_SCHEME}roost-consent"
"""The built-in program that stores a request on a proplet with the `consents` capability."""
_WASM_RUNTIMES: Final = frozenset({WASM, "wasi-preview1"})


def can_run_image(
    image: str, runtimes: Collection[str] = (), programs: Collection[str] = ()
) -> bool:
    """Return whether a proplet can run an image.

    Args:
        image: One image reference.
        runtimes: The runtimes in the proplet's presence. An agent that lists neither ``wasm`` nor
            ``program`` is taken to run WebAssembly guests.
        programs: The programs in the proplet's presence.
    """
    if image == DELIVERY_IMAGE:
        return PROJECTS in runtimes
    if image == CONSENT_IMAGE:
        return CONSENTS in runtimes
    if image.startswith(PROGRAM_SCHEME):
        return image.removeprefix(PROGRAM_SCHEME) in programs
    return PROGRAM not in runtimes or not _WASM_RUNTIMES.isdisjoint(runtimes)
