"""A record of the retained messages about rounds and models, made by ``mosquitto_sub``."""

from collections import defaultdict

from roost.protocol.round import topics
from roost.protocol.round.messages import ModelIndex, ModelVersion

from .machines import Machine

_FILTERS = (
    topics.MODEL_INDEX.filter,
    topics.ROUND_STATE.filter,
    topics.ROUND_COMPLETE.filter,
    topics.EXPERIMENT_STATE.filter,
    "proplets/+/presence",
)


class Observer:
    """An operator's subscription through the load balancer, which reconnects."""

    def __init__(self, machine: Machine, address: str, password: str, ca_pem: bytes) -> None:
        (machine.home / "ca.pem").write_bytes(ca_pem)
        self._machine = machine
        self._file = machine.home / "messages"
        self._file.touch()
        self._offset = 0
        self._history: dict[str, list[bytes]] = defaultdict(list)
        self._options = f"-V 5 -h {address} -p 8884 --cafile ca.pem -u operator -P '{password}'"
        self._subscribe = f"mosquitto_sub {self._options}"
        filters = " ".join(f"-t '{name}'" for name in _FILTERS)
        loop = f"{self._subscribe} -v -q 1 {filters} >>messages || sleep 0.2"
        machine.start(f"while true; do {loop}; done")

    def history(self, topic: str) -> list[bytes]:
        """Return every payload that has arrived on a topic."""
        with self._file.open("rb") as file:
            file.seek(self._offset)
            complete, newline, _ = file.read().rpartition(b"\n")
        self._offset += len(complete + newline)
        for line in complete.splitlines():
            name, _, payload = line.partition(b" ")
            if payload.startswith(b"{"):
                self._history[name.decode()].append(payload)
        return self._history[topic]

    def last(self, topic: str) -> bytes | None:
        """Return the latest payload of a topic, or None if there has been none."""
        return next(reversed(self.history(topic)), None)

    def publish_retained(self, topic: str, payload: str) -> None:
        """Publish a retained message as the operator."""
        self._machine.run(f"mosquitto_pub {self._options} -q 1 -r -t '{topic}' -m '{payload}'")

    def retained_now(self, topic_filter: str) -> list[str]:
        """Return the topics that a new subscriber receives within two seconds."""
        command = f"{self._subscribe} -t '{topic_filter}' -F %t --retained-only -W 2 || [ $? = 27 ]"
        return self._machine.run(command).split()

    def versions(self, model: str) -> dict[int, ModelVersion]:
        """Return all versions that any index has listed, including those pruned since.

        Raises:
            AssertionError: If two indexes gave one number to different versions.
        """
        versions: dict[int, ModelVersion] = {}
        for payload in self.history(topics.MODEL_INDEX.format()):
            line = ModelIndex.decode(payload).models.get(model)
            for entry in line.versions if line else ():
                first = versions.setdefault(entry.version, entry)
                assert (first.publish_id, first.digest) == (entry.publish_id, entry.digest)
        return versions
