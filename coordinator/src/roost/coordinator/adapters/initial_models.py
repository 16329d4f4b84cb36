"""Receiving the initial models of submitted experiments, and the states of their tasks."""

import base64
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.errors import ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.model_cache import ModelCache, model_file_digest, model_file_shapes
from roost.coordinator.core.effects import FetchInitialModel
from roost.coordinator.core.events import (
    InitialModelArrived,
    InitialModelFetched,
    PreparationTaskChanged,
)
from roost.coordinator.core.submission.state import CREATION_PREFIX
from roost.coordinator.ports import RetainedContentFetcher
from roost.protocol.task.runtimes import CONSENT_IMAGE, DELIVERY_IMAGE
from roost.protocol.task.state import TaskState
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.refusal import RejectedError

_STALL_TIMEOUT_S: Final = 60.0

_DELIVERY_IMAGES = (DELIVERY_IMAGE.encode(), CONSENT_IMAGE.encode())


def decode_initial_model(
    received: ReceivedMessage, at: float, order_id: str, proplet_id: str
) -> InitialModelArrived | None:
    """Decode a device's initial model, unless a client requested it."""
    if not order_id.startswith(CREATION_PREFIX):
        return None
    if received.content_type == MANIFEST_CONTENT_TYPE:
        return InitialModelArrived(at, order_id, proplet_id, b"", Manifest.decode(received.payload))
    return InitialModelArrived(at, order_id, proplet_id, received.payload)


def decode_preparation_task(
    received: ReceivedMessage, at: float, task_id: str
) -> PreparationTaskChanged | None:
    """Decode the state of a task that creates a model, or the final state of a delivery."""
    is_creation = task_id.startswith(CREATION_PREFIX) and bool(received.payload)
    if not is_creation and not any(image in received.payload for image in _DELIVERY_IMAGES):
        return None
    task = TaskState.decode(received.payload)
    return PreparationTaskChanged(at, task) if is_creation or task.state.final else None


@dataclass(frozen=True)
class InitialModelFetcher:
    """The handler that downloads, checks and caches an initial model."""

    fetcher: RetainedContentFetcher
    models: ModelCache
    clock: Callable[[], float]

    def __call__(self, effect: FetchInitialModel) -> Iterable[InitialModelFetched]:
        """Report the model, or why there is none. The core repeats an interrupted download."""
        file = self.models.incoming_path(effect.order_id)
        try:
            return [self._fetch(effect, file)]
        except RejectedError as error:
            return [InitialModelFetched(self.clock(), effect.order_id, problem=str(error))]
        except (ChassisError, OSError) as error:
            get_logger().warning("model.unavailable", order_id=effect.order_id, why=str(error))
            return [InitialModelFetched(self.clock(), effect.order_id)]
        finally:
            file.unlink(missing_ok=True)

    def _fetch(self, effect: FetchInitialModel, file: Path) -> InitialModelFetched:
        shapes = None
        if effect.compare_with is not None:
            self.fetcher.fetch_payload(effect.compare_with, _STALL_TIMEOUT_S, file, link=True)
            shapes = model_file_shapes(file)
            file.unlink()
        if effect.manifest is None:
            file.write_bytes(base64.b64decode(effect.content))
        else:
            self.fetcher.fetch_blob(
                effect.manifest,
                _STALL_TIMEOUT_S,
                file,
                late_s=_STALL_TIMEOUT_S,
                link=True,
                will_sync=True,
            )
        if not (size := file.stat().st_size):
            return InitialModelFetched(self.clock(), effect.order_id, problem="it is empty")
        if model_file_shapes(file) == shapes:
            return InitialModelFetched(self.clock(), effect.order_id, has_same_shapes=True)
        digest = model_file_digest(file)
        self.models.add_fetched_file(file, digest)
        return InitialModelFetched(self.clock(), effect.order_id, digest, size)
