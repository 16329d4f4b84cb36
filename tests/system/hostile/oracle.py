"""Validity checks that are independent of the code under test.

Messages by their published schemas and the standard library; tensors by the reference library of
safetensors and by NumPy. None means: the rules leave it open.
"""

import json
import math
import re
from collections.abc import Mapping
from typing import Any, Final

import msgpack
import numpy as np
import safetensors
from safetensors.numpy import load

from .schema import conforms, schema

MAX_JSON: Final = 4 * 1024 * 1024
MAX_TENSOR_JSON: Final = 32 * 1024 * 1024
DEEP: Final = 64
LONG_NUMBER: Final = 400
FIELDS: Final = ("dtype", "shape", "data_offsets")
NON_CHARACTERS: Final = frozenset({*range(0xFDD0, 0xFDF0)})


class Unspecified(Exception):  # noqa: N818 - names an outcome
    """The specification allows either result."""


def _number(text: str) -> int:
    if len(text) > LONG_NUMBER:
        raise Unspecified
    return int(text)


def _constant(name: str) -> float:
    return float(name.replace("Infinity", "inf"))


def _depth(value: Any) -> int:
    level, depth = [value], 0
    while level:
        depth += any(isinstance(each, dict | list) for each in level)
        level = [
            inner
            for each in level
            if isinstance(each, dict | list)
            for inner in (each.values() if isinstance(each, dict) else each)
        ]
    return depth


def parse(payload: bytes) -> Any:
    """Read JSON in UTF-8 as WIRE-010 describes it; ValueError for all else."""

    def once(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(dict(pairs)) < len(pairs):
            raise ValueError
        return dict(pairs)

    text = payload.decode("utf-8-sig")
    try:
        value = json.loads(
            text, parse_int=_number, parse_constant=_constant, object_pairs_hook=once
        )
    except RecursionError:
        raise ValueError from None
    if _depth(value) > DEEP:
        raise ValueError
    return value


def _object(payload: bytes) -> dict[str, Any]:
    value = parse(payload)
    # A UnicodeEncodeError is a ValueError.
    json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
    if not isinstance(value, dict):
        raise ValueError  # noqa: TRY004 - it stands for any reason
    return value


def message(name: str, payload: bytes) -> bool | None:
    """Return whether a payload is a valid message of this name."""
    if len(payload) > MAX_JSON:
        return False
    try:
        value = _object(payload)
    except Unspecified:
        return None
    except ValueError:
        return False
    if name == "RoundStart" and type(value.get("round_id")) in (int, float):
        return None  # its spelling decides (ROUND-063)
    described = schema(name)
    known = {field: each for field, each in value.items() if field in described["properties"]}
    newest = 2 if name in ("Manifest", "ExperimentResume") else 1  # BLOB-018, EXP-086
    if not conforms(known, described, described) or known.get("v", 1) > newest:
        return False
    return _beyond_schema(name, known)


def _beyond_schema(name: str, value: Mapping[str, Any]) -> bool:
    """Check what JSON Schema cannot express: one source per input, and valid topics."""
    task = value.get("task", {}) if name == "StartTask" else value
    if name in ("StartTask", "TaskRequest"):
        images = task["image"].split(" ")
        if len(images) > 8 or max(map(len, images)) > 640:  # TASK-112
            return False
        for item in task.get("inputs") or ():
            sources = ("topic", "blob", "text", "base64")
            if sum(item.get(source) is not None for source in sources) != 1:
                return False
        topics = [item.get("topic") for item in task.get("inputs") or ()]
        topics += [item["topic"] for item in task.get("outputs") or ()]
        return all(sendable(topic) for topic in topics if topic is not None)
    if name == "Manifest":
        return _is_fetchable(value)
    if name == "TaskState" and value.get("launch"):
        return sendable(value["launch"]["topic"])
    return True


def _is_fetchable(manifest: Mapping[str, Any]) -> bool:
    """Return whether a manifest has a digest and a source for its bytes (BLOB-018, BLOB-020)."""
    if not (manifest.get("sha256") or (manifest.get("v") == 2 and manifest.get("blake3"))):
        return False
    if manifest.get("retained", True):
        return bool(manifest["size"] <= 10**7 * manifest.get("chunk_bytes", 262_144))
    return bool(manifest.get("on_demand"))


def sendable(topic: str) -> bool:
    """Tell whether a broker takes a topic (MQTT 5.0, section 1.5.4), and Roost its levels."""
    codes = [ord(letter) for letter in topic]
    bad = any(
        c < 32 or 127 <= c < 160 or c in NON_CHARACTERS or c & 0xFFFE == 0xFFFE for c in codes
    )
    return not bad and topic.count("/") < 100 and len(topic.encode()) <= 4096


def tensors(update: Any) -> dict[str, Any] | None:
    """Return finite arrays by name, or None; lists become float64."""
    try:
        found = _from_file(update) if isinstance(update, bytes) else _from_lists(update)
    except (ValueError, TypeError, OverflowError, KeyError, safetensors.SafetensorError):
        return None
    for name, array in found.items():
        if array.dtype not in (np.float16, np.float32, np.float64) or not name or "\0" in name:
            return None
        if array.ndim > 8 or len(name) > 256 or not np.isfinite(array).all():
            return None
    return found or None


def _from_file(file: bytes) -> dict[str, Any]:
    found = load(file)
    header = json.loads(file[8 : 8 + int.from_bytes(file[:8], "little")])
    if any(len(header[name]) != len(FIELDS) for name in found):
        raise ValueError  # the library ignores other fields, the rules do not (MODEL-012)
    return found


def _from_lists(update: Any) -> dict[str, Any]:
    if not isinstance(update, dict) or len(update) > 4096:
        raise ValueError
    return {name: np.array(_numbers(value), np.float64) for name, value in update.items()}


def _numbers(value: Any) -> Any:
    if isinstance(value, list):
        return [_numbers(each) for each in value]
    if type(value) not in (int, float):
        raise ValueError
    return float(value)


def content(payload: bytes) -> Any:
    """Return what an update's map says, JSON or MessagePack; ValueError if it is neither."""
    text = payload[:64].lstrip()[:1] == b"{" and b"\0" not in payload[:8]
    if text and len(payload) > MAX_TENSOR_JSON:
        raise ValueError
    try:
        return parse(payload) if text else msgpack.unpackb(payload, strict_map_key=True)
    except (msgpack.UnpackException, TypeError, OverflowError, RecursionError):
        raise ValueError from None


def update(payload: bytes, round_id: str, base_uri: str, base: Mapping[str, Any]) -> Any:
    """Return the weight and arrays of an update that counts for a round, False, or None.

    Args:
        payload: The received payload.
        round_id: Of the round.
        base_uri: Its base model's topic.
        base: The base model's arrays.
    """
    try:
        said = content(payload)
    except Unspecified:
        return None
    except ValueError:
        # A valid update after a line break may count, if what precedes it passes for a log.
        starts = [match.end() for match in re.finditer(rb"\n(?=[{\x80-\x8f])", payload)]
        endings = (payload[start:] for start in {*starts[:1], *starts[-5:]})
        return None if any(map(_is_parsable, endings)) else False
    if not isinstance(said, dict) or not _for_round(said, round_id, base_uri):
        return False
    arrays = tensors(said.get("update"))
    typed = isinstance(said.get("update"), bytes)
    if arrays is None or any((np.abs(a) > np.finfo("<f4").max).any() for a in arrays.values()):
        return False
    if _kinds(arrays, typed=typed) != _kinds(base, typed=typed):
        return False
    return said["num_samples"], arrays


def _is_parsable(payload: bytes) -> bool:
    try:
        content(payload)
    except Unspecified:
        return True
    except ValueError:
        return False
    return True


def _for_round(said: Mapping[str, Any], round_id: str, base_uri: str) -> bool:
    version, weight = said.get("v", 1), said.get("num_samples")
    return (
        (type(version), version) == (int, 1)
        and (said.get("round_id"), said.get("base_model_uri")) == (round_id, base_uri)
        and type(weight) is int
        and 0 < weight <= 1_000_000_000
    )


def _kinds(arrays: Mapping[str, Any], *, typed: bool) -> dict[str, Any]:
    return {name: (a.shape, a.dtype if typed else None) for name, a in arrays.items()}


def mean(updates: list[tuple[int, Mapping[str, Any]]], base: Mapping[str, Any]) -> dict[str, Any]:
    """Return the weighted mean in the base's types, computed in one go."""
    whole = math.fsum(weight for weight, _ in updates)
    return {
        name: (
            sum(weight * arrays[name].astype(np.float64) for weight, arrays in updates) / whole
        ).astype(array.dtype)
        for name, array in base.items()
    }
