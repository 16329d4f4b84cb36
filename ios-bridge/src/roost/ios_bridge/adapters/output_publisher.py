"""Performs ``SendOutputs`` and ``Discard``: publishes and removes outputs uploaded by phones."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import OutputsDelayed, OutputsSent
from roost.agent.reports import rejected_output_reason
from roost.chassis.errors import BrokerRejectedError, ChassisError, PacketTooLargeError
from roost.chassis.logs import get_logger
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.ios_bridge.adapters.file_stores import UploadStore
from roost.ios_bridge.core.events import OutputsMissing
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.topics import SUM_PART


@dataclass(frozen=True, slots=True)
class OutputPublisher:
    """A publisher of outputs, which also withdraws the blobs that carried large ones.

    Attributes:
        upload_store: Store of uploaded outputs.
        offers: Publishes files, inline or as blobs.
        clock: Returns the time in seconds, on the same clock as events.
    """

    upload_store: UploadStore
    offers: FilePublisher
    clock: Callable[[], float]

    def send(self, effect: SendOutputs) -> Iterable[Any]:
        """Publish every output of an attempt: inline, or as a blob above ``INLINE_LIMIT``."""
        device, key = effect.device, (effect.task_id, effect.attempt)
        folder, blob_list = (
            self.upload_store.attempt(device, *key),
            self.upload_store.blob_list(device, *key),
        )
        files = [(folder / output.file, output) for output in effect.spec.outputs]
        if not all(self.upload_store.files.try_fetch(path) for path, _ in files):
            return (OutputsMissing(self.clock(), *key, device=device),)
        failure, remaining_s = None, effect.until - self.clock()
        try:
            for path, output in files:
                topic, keep_s = output.topic, output.keep_s
                if output.sum is not None:
                    ids = {"sum_id": output.sum.id or "", "proplet_id": device}
                    topic, keep_s = SUM_PART.format(**ids), None
                self.offers.send(path, topic, device, blob_list, remaining_s, keep_s=keep_s)
        except PacketTooLargeError as error:
            failure = AttemptOutcome(FailureReason.OUTPUT_TOO_LARGE, str(error))
        except BrokerRejectedError as error:
            failure = AttemptOutcome(
                rejected_output_reason(error),
                f"{error}; check that the bridge may publish to that topic",
            )
        except ChassisError as error:
            get_logger().warning("outputs.delayed", task=effect.task_id, why=str(error))
            return (OutputsDelayed(self.clock(), *key, device=device),)
        return (OutputsSent(self.clock(), *key, failure, device=device),)

    def discard(self, effect: Discard) -> None:
        """Remove the uploads and unshared blobs of attempts numbered below ``effect.below``."""
        device, task_id = effect.device, effect.task_id
        attempts = self.upload_store.attempts(device, task_id)
        obsolete = [attempt for attempt in attempts if attempt < effect.below]
        self.offers.withdraw(
            [self.upload_store.blob_list(device, task_id, attempt) for attempt in obsolete]
        )
        for attempt in obsolete:
            self.upload_store.remove(device, task_id, attempt)
