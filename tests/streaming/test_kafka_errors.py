"""Connection errors that are retried, although librdkafka calls them authentication errors."""

import pytest
from confluent_kafka import KafkaError
from roost.streaming.kafka_errors import ErrorTranslator
from roost.streaming.record_log import LogRejectedError


@pytest.mark.parametrize(
    ("cause", "has_connected", "message"),
    [
        ("handshake failed: Local: Broker transport failure", False, "is not responding"),
        ("Invalid username or password", True, "rejected the login of user 'ann'"),
    ],
)
def test_login_failure_is_retried(cause: str, message: str, *, has_connected: bool) -> None:
    errors = ErrorTranslator("kafka", "group", "ann", has_connected)
    errors.record(KafkaError(KafkaError._AUTHENTICATION, cause))
    error = errors.translate(KafkaError(KafkaError._MSG_TIMED_OUT))
    assert message in str(error)
    assert not isinstance(error, LogRejectedError)


@pytest.mark.parametrize(
    "cause",
    ["Disconnected", "Send failed: Broken pipe", "Receive failed: Connection reset by peer"],
)
def test_a_listener_that_drops_a_new_client_may_require_a_login(cause: str) -> None:
    errors = ErrorTranslator("kafka", "group", None, has_connected=False)
    errors.record(KafkaError(KafkaError._TRANSPORT, cause))
    assert "may require TLS or a SASL" in str(errors.translate(KafkaError(KafkaError._TIMED_OUT)))
