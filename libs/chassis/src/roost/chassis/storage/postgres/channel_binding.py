"""libpq's ``channel_binding=require``. pg8000 uses channel binding, but cannot insist on it."""

from types import ModuleType
from typing import Any, Final

_SASL, _SASL_CONTINUE, _SASL_FINAL, _OK = 10, 11, 12, 0
_MECHANISM: Final = b"SCRAM-SHA-256-PLUS"
_REFUSAL: Final = (
    "channel_binding=require needs TLS and SCRAM, but the server offered another login"
)


def connect_with_channel_binding(driver: ModuleType, **arguments: Any) -> Any:
    """Open a pg8000 connection whose SCRAM login is bound to its TLS session.

    Raises:
        OSError: If the server requests any other login. The password is not sent then.
    """
    remaining = [_SASL, _SASL_CONTINUE, _SASL_FINAL, _OK]

    class BoundConnection(driver.Connection):  # type: ignore[misc, name-defined]
        def handle_AUTHENTICATION_REQUEST(self, data: bytes, context: Any) -> None:  # noqa: N802
            step = int.from_bytes(data[:4])
            can_bind = self.channel_binding is not None and _MECHANISM in data[4:].split(b"\0")
            if remaining[:1] != [step] or (step == _SASL and not can_bind):
                raise OSError(_REFUSAL)
            super().handle_AUTHENTICATION_REQUEST(data, context)
            del remaining[0]

    connection = BoundConnection(**arguments)
    if remaining:
        connection.close()
        raise OSError(_REFUSAL)
    return connection
