"""Apache Kafka for tests, started by the fog example's launcher."""

import importlib
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest
from confluent_kafka.admin import AclBinding, AdminClient
from roost.streaming.kafka import Kafka

from tests.support.ports import free_port

PASSWORD = "test=pass #word"
_EXAMPLE = Path(__file__).parents[2] / "examples/edge-fog-cloud"
_SECURED = {
    "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.client.plain.sasl.jaas.config": (
        'org.apache.kafka.common.security.plain.PlainLoginModule required username="north" '
        f'password="{PASSWORD}" user_north="{PASSWORD}" user_south="{PASSWORD}";'
    ),
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:north;User:ANONYMOUS",  # Only the controller's listener has no login.
    # Defaults that Roost's topics must not inherit.
    "log.cleanup.policy": "compact",
    "log.retention.hours": "1",
}
_SOUTH_PERMISSIONS = (
    ("topic", "south-", "read"),
    ("topic", "south-", "write"),
    ("group", "south-", "read"),
    ("topic", "readonly", "read"),
)


def kafka_cluster(
    folder: Path, nodes: int = 1, settings: dict[str, str] | None = None
) -> AbstractContextManager[str]:
    """Run Kafka and provide its bootstrap servers, or skip the test without Java or Ivy."""
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(_EXAMPLE)
        java, launcher = map(importlib.import_module, ("java_runtime", "local_kafka"))
    if java.java_version() < java.MIN_JAVA or java.find_ivy() is None:
        pytest.skip("SKIPPED LOUDLY: Kafka needs Java 17 and Ivy (Debian: apt install ivy)")
    return launcher.cluster(folder, free_port, nodes, settings)


def login(user: str = "north") -> dict[str, str]:
    """Return the settings of `north`, a superuser, or of `south`, who cannot create topics."""
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": user,
        "sasl.password": PASSWORD,
        "fetch.wait.max.ms": "50",
        "reconnect.backoff.ms": "200",  # A new client waits half of this for its second connection.
    }


class SecuredKafka:
    """A node with SASL and ACLs. `config` is the superuser's properties file."""

    def __init__(self, servers: str, config: Path) -> None:
        settings = {"bootstrap.servers": servers, **login()}
        config.touch(0o600)
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        self.servers, self.config, self.admin = servers, config, AdminClient(settings)

    def connect(self, group: str, user: str = "north") -> Kafka:
        """Return a new connection."""
        return Kafka(self.servers, group, login(user))

    def create_topic(self, name: str, partitions: int) -> None:
        """Create a topic, and wait until it accepts requests."""
        self.connect("admin")._open_topic(name, "Create", partitions)


@contextmanager
def secured_kafka(folder: Path) -> Iterator[SecuredKafka]:
    """Run one node with SASL, an authorizer and no automatic topic creation."""
    with kafka_cluster(folder, settings=_SECURED) as servers:
        kafka = SecuredKafka(servers, folder / "client.properties")
        rules = [
            AclBinding(kind, prefix, "prefixed", "User:south", "*", operation, "allow")
            for kind, prefix, operation in _SOUTH_PERMISSIONS
        ]
        for creation in kafka.admin.create_acls(rules).values():
            creation.result()
        # Kafka applies metadata in order, so the rules hold once this topic exists. The commit
        # starts the group coordinator.
        kafka.connect("setup").pass_over("setup", "setup")
        yield kafka
        del kafka.admin  # It would keep reconnecting during later tests.
