"""Refusals: the numbered reasons for which an untrusted payload can be rejected.

Exception hierarchy of this package::

    RejectedError  a payload violated a rule; holds the numbered refusal and the details
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

MAX_DETAIL: Final = 1000


@dataclass(frozen=True, slots=True)
class Refusal:
    """A numbered reason for rejecting a payload, with advice for the sender.

    Attributes:
        code: A number that never changes: 1xx for the wire format, 2xx for tasks, and 3xx for a
            workload's own protocol.
        name: A snake_case name for logs, metrics and tables.
        cure: One sentence that tells the sender how to fix the problem.
    """

    code: int
    name: str
    cure: str


def collect_refusals(module: Mapping[str, object]) -> tuple[Refusal, ...]:
    """Return the payload rejection reasons (`Refusal`) that a module defines, in order."""
    return tuple(value for value in module.values() if isinstance(value, Refusal))


class RejectedError(Exception):
    """A payload was rejected.

    Attributes:
        refusal: The rule that was violated.
        detail: Description that names the offending value. Whatever the payload held, it has at
            most ``MAX_DETAIL`` characters and can be encoded as UTF-8.
    """

    def __init__(self, refusal: Refusal, detail: str) -> None:
        detail = sanitize_text(detail)
        super().__init__(f"{refusal.name} ({refusal.code}): {detail}. {refusal.cure}")
        self.refusal = refusal
        self.detail = detail


def sanitize_text(text: str) -> str:
    """Truncate text that quotes an untrusted payload, and make it valid Unicode.

    Details are logged, stored and published on retained topics, so they must not contain
    megabyte-long names or lone surrogates (rule WIRE-060).
    """
    if len(text) > MAX_DETAIL:
        text = text[: MAX_DETAIL - 1] + "…"
    return text.encode(errors="replace").decode()


MALFORMED: Final = Refusal(
    101, "malformed", "Send a JSON object that matches the message's schema."
)
TOO_LARGE: Final = Refusal(
    102, "too_large", "Reduce the payload, or send it as a blob with a manifest."
)
NEWER_VERSION: Final = Refusal(103, "newer_version", "Upgrade Roost on the receiver, or send v 1.")
RETAINED_REQUEST: Final = Refusal(
    104, "retained_order", "Publish requests without the retain flag."
)
BAD_TOPIC: Final = Refusal(105, "bad_topic", "Use ids of letters, digits, dot, dash, underscore.")
SET_ASIDE: Final = Refusal(
    106,
    "set_aside",
    "This is a bug in Roost; report it with the service's log. Other messages are still processed.",
)
FORBIDDEN: Final = Refusal(107, "forbidden", "Ask an administrator to do it.")
UNSUPPORTED_RELEASE: Final = Refusal(
    108, "unsupported_release", "Install the server's release of Roost on the client."
)

WIRE_REFUSALS: Final = collect_refusals(globals())
