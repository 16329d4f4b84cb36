"""Exceptions raised by the chassis. The package docstring shows the hierarchy."""


class ChassisError(Exception):
    """The base class for external failures. The message states what failed and how to fix it."""


class PublishDenial(str):
    """The error message of a publish that got the MQTT reason code 135, Not authorized."""

    __slots__ = ()


class BrokerRejectedError(ChassisError):
    """The broker rejected the connection or a publish."""

    @property
    def is_denied(self) -> bool:
        """Whether the broker's ACL denied a publish, so that a retry cannot succeed."""
        return any(isinstance(message, PublishDenial) for message in self.args)


class PacketTooLargeError(BrokerRejectedError):
    """A message exceeds the broker's maximum packet size and was not sent."""


class FetchTimeoutError(ChassisError):
    """A retained topic or a blob chunk did not arrive in time."""


class BrokerUnavailableError(FetchTimeoutError):
    """There is no connection to the broker. A retry may succeed after reconnecting."""


class CorruptBlobError(ChassisError):
    """A blob's content does not match the digest in its manifest."""


class UnsupportedDigestError(ChassisError):
    """A blob has no digest that this machine can verify."""


class InsufficientSpaceError(ChassisError):
    """The disk has too little free space for a blob, so it was not downloaded."""


class StateLockedError(ChassisError):
    """Another process is using the state folder."""


class CorruptStateError(ChassisError):
    """The state file cannot be read."""


class StateTooNewError(ChassisError):
    """The state folder was written by a newer Roost."""


class StateElsewhereError(ChassisError):
    """The service's state is not in the store that its settings name."""


class StoreError(ChassisError):
    """PostgreSQL rejected the connection or a statement."""


class StoreUnavailableError(StoreError):
    """PostgreSQL is unreachable or out of resources. A retry may succeed."""


class LeaseLostError(ChassisError):
    """The process no longer holds its service's lease. Its last commit may have succeeded."""


class InvalidSettingError(ChassisError):
    """A configured folder or port cannot be used."""


class TLSConfigError(ChassisError):
    """A CA certificate, client certificate or key file cannot be used."""


class MissingEffectHandlerError(ChassisError):
    """A service's core declares an effect type that has no function registered to perform it."""


class SerializationError(ChassisError):
    """A state or effect that a service's core returned cannot be serialized to store or send."""


class FilesNotStoredError(OSError):
    """A commit must wait, because a file that it refers to is not in the object store yet."""

    def __str__(self) -> str:
        return str(self.strerror)


class SyncFailedError(Exception):
    """A file could not be synced to disk, so the process exits before a commit refers to it.

    This is not a ``ChassisError``, because those stop a service with exit code 2, whereas this
    error should lead to a restart.
    """
