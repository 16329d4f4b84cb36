"""Advice for a handwritten request that does not name a model's latest version (ROUND-163)."""

import json
import re
from typing import Final

from roost.chassis.effects import note
from roost.coordinator.core.round.context import RoundContext
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, MODEL_URI_PATTERN, ModelIndex
from roost.protocol.round.notices import Notice, NoticeCode, merge_notices
from roost.protocol.round.planning.base_version import select_base_topic
from roost.protocol.round.topics import EXPERIMENT_START, model_name
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import INFO

_ALIAS: Final = re.compile(r"(fl/models/)?(?P<name>.*?)[_@:/]?v?(latest|newest|last|current)?")
_MAX_EXAMPLE_CHARS: Final = 600
_EXAMPLE_ROUNDS: Final = 5


def report_older_base(context: RoundContext, index: ModelIndex) -> None:
    """Add a notice if a single round trains an older version, whose result becomes the latest."""
    round_, name = context.round, model_name(context.round.model_uri)
    line, user = index.models[name], round_.origin.requester
    latest = select_base_topic(name, line, user, is_fresh=False, promote=False)
    is_single = DERIVED_SEPARATOR not in round_.round_id and not round_.is_evaluation
    if is_single and latest != round_.model_uri:
        text = (
            f"this round trains {round_.model_uri}, not the latest version; its result will still "
            f'become the latest. To continue training, use "model_uri": "{latest}"'
        )
        notices = [Notice.of(NoticeCode.OLDER_BASE, text, level=INFO)]
        context.update_group(
            "diagnostics", notices=merge_notices(round_.diagnostics.notices, notices)
        )
        context.emit(note("round.older_base_used", round_id=round_.round_id, latest=latest))


def advise_model_uri(index: ModelIndex | None, payload: bytes) -> str:
    """Return sentences that correct an invalid `model_uri`, such as ``latest``; else ``""``."""
    try:
        fields = read_json(payload)
    except InvalidJsonError:
        return ""
    given = fields.get("model_uri")
    if index is None or not isinstance(given, str) or re.fullmatch(MODEL_URI_PATTERN, given):
        return ""
    alias = _ALIAS.fullmatch(given[:_MAX_EXAMPLE_CHARS])
    default = next(iter(index.models)) if len(index.models) == 1 else DEFAULT_MODEL_NAME
    name = (alias["name"] if alias else given) or default
    if name not in index.models:
        topics = [line.versions[-1].topic for line in index.models.values() if line.versions]
        return f". The latest versions are: {abbreviate_names(topics) or 'none'}"
    latest = select_base_topic(name, index.models[name], None, is_fresh=False, promote=False)
    request = {"experiment_id": fields.pop("round_id"), "rounds": _EXAMPLE_ROUNDS, **fields}
    example = json.dumps({**request, "model_uri": latest}, separators=(",", ":"))
    if len(example) > _MAX_EXAMPLE_CHARS:
        example = "this request, with experiment_id and rounds instead of round_id"
    return (
        f". The latest version is {latest}. To train several rounds, each from the result of the "
        f"one before, publish one message on {EXPERIMENT_START.template}: {example}"
    )
