"""Receiving table surveys, and extending a cached table model to fit them or a dictionary."""

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from roost.chassis.errors import ChassisError
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.effects import ExtendModel
from roost.coordinator.core.events import TableModelChecked, TableSurveyAnswered
from roost.coordinator.core.experiment.table_checks import CHECK_PREFIX
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.protocol.round.formats.model_label import without_label
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.published_dictionaries import DICTIONARY_KEY, AnnouncedDictionary
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.blob import MANIFEST_CONTENT_TYPE
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.refusal import RejectedError

if TYPE_CHECKING:
    from roost.tables.public_columns import DataDictionary


def decode_survey_reply(
    received: ReceivedMessage, at: float, order_id: str, proplet_id: str
) -> TableSurveyAnswered | None:
    """Decode a device's reply to a survey. One that is too large for a message counts as none."""
    if not order_id.startswith(CHECK_PREFIX):
        return None
    is_inline = received.content_type != MANIFEST_CONTENT_TYPE
    reply = received.payload.decode(errors="replace") if is_inline else None
    return TableSurveyAnswered(at, order_id, proplet_id, reply)


def decode_survey_task(
    received: ReceivedMessage, at: float, task_id: str
) -> TableSurveyAnswered | None:
    """Decode the state of a survey's task, if that task has ended without a reply."""
    if not (task_id.startswith(CHECK_PREFIX) and received.payload):
        return None
    state = TaskState.decode(received.payload).state
    check_id, _, device = task_id.partition(DERIVED_SEPARATOR)
    has_failed = state.final and state is not TaskStatus.SUCCEEDED
    return TableSurveyAnswered(at, check_id, device, None) if has_failed else None


@dataclass(frozen=True)
class ModelExtender:
    """The handler that reads a model's schema and, given surveys, caches its extended version.

    Attributes:
        models: The model cache.
        ensure_cached: Fetches a model, given a request id, its topic, and its two digests.
        clock: The service's clock.
    """

    models: ModelCache
    ensure_cached: Callable[[str, str, str, str], None]
    clock: Callable[[], float]

    def __call__(self, effect: ExtendModel) -> Iterable[TableModelChecked]:
        """Report what the model is or needs, or why it cannot be extended."""
        try:
            fields = self._check(effect)
        except (ChassisError, RejectedError, OSError) as error:
            fields = {"problem": f"It could not be read: {error}"}
        had_surveys = effect.surveys is not None
        return [TableModelChecked(self.clock(), effect.check_id, had_surveys, **fields)]

    def _check(self, effect: ExtendModel) -> dict[str, Any]:
        self.ensure_cached(effect.check_id, effect.model_uri, effect.digest, effect.sha256)
        stored = self.models.layout(effect.digest).metadata
        rules = find_model_type(stored.get("architecture")).extension
        if rules is None or (text := stored.get("schema")) is None:
            return {}
        # Only sites that schedule or resume table models load the table library.
        from roost.tables import TableError, schema_from_json  # noqa: PLC0415
        from roost.tables.model_extension import (  # noqa: PLC0415
            extend_model,
            plan_dictionary_extension,
            plan_extension,
            read_survey_scope,
            require_two_classes,
        )

        try:
            schema, scope = schema_from_json(text), read_survey_scope(stored, rules)
            if effect.surveys is None:
                return scope._asdict()
            model = parse_model(self.models.path(effect.digest).read_bytes())
            if effect.dictionary is None:
                surveys = _parse(effect.surveys)
                extension = plan_extension(
                    schema,
                    surveys,
                    is_scaled=rules.scales_inputs,
                    rescales=effect.rescales,
                    has_all_devices=effect.has_all_devices,
                )
            else:
                dictionary = self._read_dictionary(effect.check_id, effect.dictionary)
                extension = plan_dictionary_extension(schema, scope, dictionary)
            if not extension:
                return {}
            if effect.needs_two_classes:
                require_two_classes(schema, extension)
            tensors, metadata = extend_model(
                model.tensors,
                without_label(model.metadata),
                extension,
                rules.untrained_tensors,
                parent=effect.version,
                holds_moments=rules.holds_moments,
            )
        except TableError as error:
            return {"problem": f"It cannot fit the tables: {error}"}
        file, new_digest = self.models.incoming_path(effect.check_id), digest(tensors)
        file.write_bytes(encode_safetensors(tensors, metadata))
        self.models.add_fetched_file(file, new_digest)
        is_extended = schema.is_extended or bool(extension.classes)
        return {"digest": new_digest, "summary": extension.describe(), "is_extended": is_extended}

    def _read_dictionary(
        self, check_id: str, announced: AnnouncedDictionary
    ) -> "DataDictionary | None":
        """Return a published dictionary, or None if it is not the one that the devices announce."""
        from roost.tables.dictionary.importer import conformance_tag  # noqa: PLC0415
        from roost.tables.dictionary.table_schema import parse_table_schema  # noqa: PLC0415

        tag, version = announced
        self.ensure_cached(check_id, version.topic, version.digest, version.sha256)
        try:
            schema = json.loads(self.models.layout(version.digest).metadata[DICTIONARY_KEY])
        except (KeyError, TypeError, ValueError, RecursionError):
            return None
        dictionary = replace(parse_table_schema(schema), reference=tag.partition(" ")[0])
        return dictionary if conformance_tag(dictionary) == tag else None


def _parse(replies: Iterable[str]) -> Iterator[Any]:
    for reply in replies:
        try:
            yield read_json(reply)
        except InvalidJsonError:
            continue
