"""Performs ``Prepare``: caches a task's image and inputs for a phone to download by digest."""

import re
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import ChassisError
from roost.chassis.transfer.transport import Transport
from roost.images.errors import ImageRejectedError, ImageUnavailableError
from roost.images.reference import parse
from roost.images.registry import Registry
from roost.images.wasm_inspection import is_component
from roost.ios_bridge.adapters.file_parts import cache_file
from roost.ios_bridge.adapters.file_stores import FileCache
from roost.ios_bridge.adapters.key_certification import KeyCertifier
from roost.ios_bridge.core.effects import Prepare
from roost.ios_bridge.core.events import ConsentRequestRead, PreparationFailed, TaskFilesPrepared
from roost.ios_bridge.errors import TaskUnavailableError
from roost.protocol.phone.messages import PhoneFile, PhoneSum
from roost.protocol.task.consent import DIGEST_SCHEME, REQUEST_FILE, ConsentRequest
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskInput
from roost.protocol.task.runtimes import CONSENT_IMAGE, PROGRAM_SCHEME
from roost.protocol.task.topics import SUM_PLAN
from roost.sums import PROGRAM
from roost.wire.blob import StablePart
from roost.wire.refusal import RejectedError

_NAME: Final = re.compile(r"[^A-Za-z0-9._-]")
_LONGEST_NAME: Final = 128
_FETCH_TIME_FRACTION: Final = 0.8
"""Fraction of the remaining time that a fetch may use, leaving time to report a failure."""


@dataclass(frozen=True, slots=True)
class TaskFileFetcher:
    """A fetcher of the files that a task needs.

    Attributes:
        cache: Cache from which phones download the files.
        transport: Connection to the broker.
        clock: Returns the time in seconds, on the same clock as events.
        timeout_s: Timeout for each piece of a transfer.
        registry: Client for OCI registries.
        certifier: Verifies the keys of the devices in a secure sum.
        file_folders: Folders whose files the operator allows as ``file:`` images.
    """

    cache: FileCache
    transport: Transport
    clock: Callable[[], float]
    timeout_s: float
    registry: Registry
    certifier: KeyCertifier
    file_folders: tuple[Path, ...] = ()

    def prepare(self, effect: Prepare) -> Iterable[Any]:
        """Fetch the image and inputs, and return ``TaskFilesPrepared`` or ``PreparationFailed``.

        A consent task gives ``ConsentRequestRead`` instead, because no phone runs it.
        """
        key = (effect.task_id, effect.attempt)
        try:
            if effect.spec.image == CONSENT_IMAGE:
                return (self._read_consent_request(effect),)
            image = self._image(effect.spec.image, effect.until)
            self._reject_component(image)
            inputs = tuple(
                self._input(task_input, effect.until) for task_input in effect.spec.inputs
            )
            secure_sum = self._sum(effect)
        except TaskUnavailableError as error:
            outcome = AttemptOutcome(error.reason, str(error), message_code=error.message_code)
            return (PreparationFailed(self.clock(), *key, outcome, device=effect.device),)
        return (
            TaskFilesPrepared(self.clock(), *key, image, inputs, secure_sum, device=effect.device),
        )

    def _fetch_timeout_s(self, until: float) -> float:
        return min(self.timeout_s, max(0.0, until - self.clock()) * _FETCH_TIME_FRACTION)

    def _read_consent_request(self, effect: Prepare) -> ConsentRequestRead:
        """Read a consent task's request, and resolve its image to a digest."""
        inputs = {source.name: source for source in effect.spec.inputs}
        try:
            with self.cache.temporary() as path:
                self._fetch(inputs[REQUEST_FILE], path, self._fetch_timeout_s(effect.until))
                with path.open("rb") as file:
                    request = ConsentRequest.decode(file.read(ConsentRequest.MAX_BYTES + 1))
        except (ChassisError, KeyError, RejectedError, ValueError) as error:
            message = f"a consent task needs a valid input '{REQUEST_FILE}': {error}"
            raise TaskUnavailableError(FailureReason.INPUT_UNAVAILABLE, message) from error
        subject = request.subject
        if subject.startswith(PROGRAM_SCHEME):
            message = f"phones run only WebAssembly guests, and not {subject}; use a proplet"
            raise TaskUnavailableError(FailureReason.IMAGE_REFUSED, message)
        if not (request.is_purpose or subject.startswith(DIGEST_SCHEME)):
            subject = DIGEST_SCHEME + self._image(subject, effect.until).sha256
        key = (effect.task_id, effect.attempt)
        return ConsentRequestRead(self.clock(), *key, request, subject, device=effect.device)

    def _image(self, reference: str, until: float) -> PhoneFile:
        scheme, _, rest = reference.partition(":")
        name = _NAME.sub("_", rest.rpartition("/")[2]).lstrip("._-")[:_LONGEST_NAME] or "guest"
        if scheme == "blob":
            owner, _, sha256 = rest.partition("/")
            return self._blob_image(name, owner, sha256, self._fetch_timeout_s(until))
        if scheme == "file":
            return self._file_image(name, Path(rest.removeprefix("//")))
        return self._registry_image(name, reference, until - self.clock())

    def _reject_component(self, image: PhoneFile) -> None:
        """Reject a component that the manager could not recognize, such as a ``file:`` image."""
        path = self.cache.find(image.sha256)
        if path is not None and is_component(path):
            raise TaskUnavailableError(
                FailureReason.IMAGE_REFUSED,
                "the image is a WebAssembly component, which phones cannot run; use a proplet",
                MessageCode.COMPONENT_UNSUPPORTED,
            )

    def _registry_image(self, name: str, reference: str, left_s: float) -> PhoneFile:
        """Pull an image as a proplet does, and cache its module by digest like a blob."""
        try:
            image_ref = parse(reference)
            with self.registry.within(max(0.0, left_s) * _FETCH_TIME_FRACTION).open_repository(
                image_ref
            ) as client:
                layer = client.manifest().layer
                if self.cache.find(layer.sha256) is not None:
                    return PhoneFile(name=name, sha256=layer.sha256, size=layer.size)
                with self.cache.temporary() as path:
                    client.pull(layer, path)
                    return cache_file(self.cache, name, path)
        except ImageUnavailableError as error:
            raise TaskUnavailableError(FailureReason.IMAGE_UNAVAILABLE, str(error)) from error
        except ImageRejectedError as error:
            raise TaskUnavailableError(FailureReason.IMAGE_REFUSED, str(error)) from error

    def _blob_image(self, name: str, owner: str, sha256: str, patience_s: float) -> PhoneFile:
        cached = self.cache.find(sha256) if re.fullmatch("[0-9a-f]{64}", sha256) else None
        if cached is not None:
            return PhoneFile(name=name, sha256=sha256, size=cached.stat().st_size)
        with self.cache.temporary() as path:
            try:
                self.transport.fetch_blob(owner, sha256, path, patience_s, self.cache.max_bytes)
            except (ChassisError, RejectedError, ValueError) as error:
                reason = FailureReason.IMAGE_UNAVAILABLE
                raise TaskUnavailableError(reason, f"blob:{owner}/{sha256}: {error}") from error
            return cache_file(self.cache, name, path)

    def _file_image(self, name: str, place: Path) -> PhoneFile:
        allowed = [folder.resolve() for folder in self.file_folders]
        source = place.resolve()
        if not any(source.is_relative_to(folder) for folder in allowed):
            folder_list = ", ".join(map(str, allowed)) or "none"
            message = (
                f"file:{place} is outside the bridge's allowed image directories: {folder_list} "
                "(ROOST_FILE_IMAGES)"
            )
            raise TaskUnavailableError(FailureReason.IMAGE_REFUSED, message)
        with self.cache.temporary() as path:
            try:
                shutil.copyfile(source, path)
            except OSError as error:
                message = f"file:{place}: {error.strerror}"
                raise TaskUnavailableError(FailureReason.IMAGE_UNAVAILABLE, message) from error
            return cache_file(self.cache, name, path)

    def _input(self, wanted: TaskInput, until: float) -> PhoneFile:
        with self.cache.temporary() as path:
            try:
                stable = self._fetch(wanted, path, self._fetch_timeout_s(until))
            except (ChassisError, RejectedError, ValueError) as error:
                message = f"input '{wanted.name}': {error}"
                raise TaskUnavailableError(FailureReason.INPUT_UNAVAILABLE, message) from error
            return cache_file(self.cache, wanted.name, path, stable)

    def _sum(self, effect: Prepare) -> PhoneSum | None:
        """Fetch a task's secure sum plan and masking program; None if no output is summed."""
        summed = (output for output in effect.spec.outputs if output.sum is not None)
        output = next(summed, None)
        if output is None or output.sum is None:
            return None
        topic = SUM_PLAN.format(sum_id=output.sum.id or "")
        with self.cache.temporary() as path:
            shutil.copyfile(PROGRAM, path)
            program = cache_file(self.cache, "masks", path)
        plan = self._input(TaskInput(name="plan", topic=topic), effect.until)
        self._verify_plan(plan)
        return PhoneSum(
            file=output.file,
            plan=plan,
            program=program,
            **output.sum.model_dump(include={"id", "at_least", "limit"}),
        )

    def _verify_plan(self, plan: PhoneFile) -> None:
        """Reject a secure sum's plan that fails the key certificate check.

        A limited number of phones may be uncertified. Nothing is checked unless both a registrar
        and a CA are configured.
        """
        path = self.cache.find(plan.sha256)
        try:
            problem = None if path is None else self.certifier.describe_uncertified_keys(path)
        except (OSError, RejectedError, ValueError) as error:
            problem = str(error)
        if problem is not None:
            message = f"the plan of this sum cannot be trusted: {problem}"
            raise TaskUnavailableError(FailureReason.DATA_REFUSED, message)

    def _fetch(self, wanted: TaskInput, into: Path, timeout_s: float) -> StablePart | None:
        content = wanted.inline_content()
        if content is not None:
            into.write_bytes(content)
        elif wanted.topic is not None:
            return self.transport.fetch_topic(wanted.topic, into, timeout_s)
        else:
            assert wanted.blob is not None
            owner, _, sha256 = wanted.blob.partition("/")
            self.transport.fetch_blob(owner, sha256, into, timeout_s)
        return None
