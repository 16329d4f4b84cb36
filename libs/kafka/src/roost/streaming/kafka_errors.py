"""Translation of librdkafka's errors into messages that name the cause and the fix."""

# ruff: noqa: SLF001 - the names of librdkafka's client-side errors start with an underscore

from dataclasses import dataclass

from confluent_kafka import KafkaError, KafkaException
from roost.streaming.record_log import LogRejectedError, LogUnavailableError

_UNREACHABLE = {
    KafkaError._TRANSPORT,
    KafkaError._TIMED_OUT,
    KafkaError._MSG_TIMED_OUT,
    KafkaError._ALL_BROKERS_DOWN,
}
_PERMANENT = {
    KafkaError._INVALID_ARG,
    KafkaError._AUTHENTICATION,
    KafkaError.CLUSTER_AUTHORIZATION_FAILED,
    KafkaError.GROUP_AUTHORIZATION_FAILED,
    KafkaError.INVALID_CONFIG,
    KafkaError.MSG_SIZE_TOO_LARGE,
    KafkaError.POLICY_VIOLATION,
    KafkaError.SASL_AUTHENTICATION_FAILED,
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.TOPIC_EXCEPTION,
}
_INTERRUPTED_LOGIN = ("Broker transport failure", "Timed out", "Disconnected")
"""librdkafka also reports an authentication error if a broker goes down during the login."""
_DROPPED_CONNECTION = ("Disconnected", "Broken pipe", "Connection reset")
"""The wordings of librdkafka, which depend on whether it was reading or writing."""


@dataclass
class ErrorTranslator:
    """A translator for the errors of one connection.

    A request that cannot be sent only times out. librdkafka passes the cause to a callback.

    Attributes:
        servers: The bootstrap servers.
        group: The consumer group.
        user: The SASL user name, or None without one.
        has_connected: Whether a login has succeeded. Later rejections are then retried, because
            Kafka's identity provider may be down.
        cause: The last connection error since a successful request, or None.
    """

    servers: str
    group: str
    user: str | None
    has_connected: bool = False
    cause: KafkaError | None = None

    def record(self, error: KafkaError) -> None:
        """Store a connection error; this is librdkafka's `error_cb`."""
        if error.code() != KafkaError._ALL_BROKERS_DOWN and not self.is_login_rejected:
            self.cause = error

    @property
    def is_login_rejected(self) -> bool:
        """Whether Kafka has rejected the credentials or the SASL mechanism."""
        return (
            self.cause is not None
            and self.cause.code() == KafkaError._AUTHENTICATION
            and not any(phrase in self.cause.str() for phrase in _INTERRUPTED_LOGIN)
        )

    def translate(
        self, problem: object, permission: str = "", topic: str = ""
    ) -> LogUnavailableError:
        """Return the error to raise for a failed request.

        Args:
            problem: librdkafka's exception or error, or a description.
            permission: The operation, by its name in Kafka's ACLs: Read, Write or Create.
            topic: The topic of the operation, if it has one.
        """
        error = problem.args[0] if isinstance(problem, KafkaException) else problem
        if not isinstance(error, KafkaError):
            return LogUnavailableError(f"Kafka at {self.servers}: {error}")
        if error.code() in _UNREACHABLE:
            return self._connection_error(error)
        user, reason = "this client" if self.user is None else f"user {self.user!r}", error.str()
        if error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
            reason = f"{user} needs the Read permission on the consumer group {self.group!r}"
        elif error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
            reason = f"{user} needs the {permission} permission on it"
        if topic and error.code() != KafkaError._INVALID_ARG:
            reason = f"cannot {permission.lower()} topic {topic!r}: {reason}"
        if permission == "Create":
            reason += "; or ask Kafka's administrator to create the topic"
        kind = LogRejectedError if error.code() in _PERMANENT else LogUnavailableError
        return kind(f"Kafka at {self.servers}: {reason}")

    def _connection_error(self, timeout: KafkaError) -> LogUnavailableError:
        is_rejected, cause, self.cause = self.is_login_rejected, self.cause or timeout, None
        reason = cause.str().partition(" (after ")[0]
        if is_rejected:
            kind = LogUnavailableError if self.has_connected else LogRejectedError
            user = "" if self.user is None else f" of user {self.user!r}"
            return kind(
                f"Kafka at {self.servers} rejected the login{user}; check sasl.username, "
                f"sasl.password and sasl.mechanism ({reason})"
            )
        if cause.code() == KafkaError._SSL:
            return LogUnavailableError(f"cannot use TLS with Kafka at {self.servers}: {reason}")
        # A SASL listener drops a client without a login, for which librdkafka reports no cause.
        is_dropped = any(words in reason for words in _DROPPED_CONNECTION)
        if not self.has_connected and (cause is timeout or is_dropped):
            return LogUnavailableError(
                f"Kafka at {self.servers} is not responding to this client, and may require TLS or "
                f"a SASL login; check the address and security.protocol ({reason})"
            )
        return LogUnavailableError(f"Kafka at {self.servers} is not responding: {reason}")
