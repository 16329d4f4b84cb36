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
