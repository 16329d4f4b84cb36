"""A pretrained model's own tokenizer, run by Hugging Face's library (DATASET-060 to 063)."""

from __future__ import annotations

import functools
import hashlib
import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from roost.datasets.errors import DatasetError
from roost.datasets.tokenizers import Tokenizer, normalize_text

DEFINITION_KEY: Final = "tokenizer_json"
TYPE_PREFIX: Final = "hf:"
MAX_DEFINITION_BYTES: Final = 3_000_000
"""The limit within a model's header, which also holds the graph. Guests read up to 4 MiB."""
_INSTALL: Final = f'run `{sys.executable} -m pip install --upgrade "tokenizers<1"`'
CHECK_TEXTS: Final = (
    "Why wasn't my card payment of $1,234.50 accepted?",
    "  Two  spaces,\ta tab\nand \u201ccurly\u201d quotes\u2026 it\u2019s\u00a0fine ",
    "Cr\u00e8me br\u00fbl\u00e9e, Stra\u00dfe, \u0130zmir, \u039f\u0394\u039f\u03a3, \u0416\u0443",
    "\u6771\u4eac\u3067\u3059 \ud55c\uad6d \u0939\u093f\u0902 \u0633\u0644\u0627 \U0001f44d",
)


@dataclass(frozen=True)
class PretrainedTokenizer(Tokenizer):
    """A tokenizer that a `tokenizer.json` defines. Its `type` is its digest.

    Attributes:
        definition: The content of `tokenizer.json`.
        pad: The padding token, which occurs nowhere else in a sample.
        prefix: The special tokens before a text, such as BERT's `[CLS]`.
        suffix: The special tokens after a text.
        checks: Texts with the tokens that they had when the model was converted.
    """

    definition: str = field(default="", repr=False)
    pad: int = 0
    prefix: tuple[int, ...] = ()
    suffix: tuple[int, ...] = ()
    checks: tuple[tuple[str, tuple[int, ...]], ...] = ()

    @classmethod
    def from_definition(cls, text: str, pad_candidates: Sequence[int]) -> PretrainedTokenizer:
        """Create a tokenizer that pads with the first candidate that it does not add to texts.

        Raises:
            DatasetError: If the definition is too large, or no candidate is suitable.
        """
        definition = _without_fixed_length(text)
        if (size := len(json.dumps(definition))) > MAX_DEFINITION_BYTES:
            raise DatasetError(
                f"the tokenizer takes {size:,} bytes, above the limit of {MAX_DEFINITION_BYTES:,}; "
                "choose a model with a smaller vocabulary, or train it with a script"
            )
        engine = _load_engine(definition)
        probe = engine.encode(CHECK_TEXTS[0])
        content = [at for at, is_added in enumerate(probe.special_tokens_mask) if not is_added]
        if not content:
            raise DatasetError("the tokenizer has no vocabulary; save it with `save_pretrained`")
        prefix, suffix = tuple(probe.ids[: content[0]]), tuple(probe.ids[content[-1] + 1 :])
        pad = next((token for token in pad_candidates if token not in prefix + suffix), None)
        if pad is None:
            raise DatasetError("the tokenizer has no padding token; set `pad_token` and save it")
        digest = TYPE_PREFIX + hashlib.sha256(f"{pad}\n{definition}".encode()).hexdigest()[:12]
        tokenizer = cls(
            digest, max(engine.get_vocab().values()) + 1, (), definition, pad, prefix, suffix
        )
        checks = tuple((check, tuple(tokenizer.encode(check))) for check in CHECK_TEXTS)
        return replace(tokenizer, checks=checks)

    @classmethod
    def from_metadata(cls, declared: Mapping[str, Any], definition: str) -> PretrainedTokenizer:
        """Create a tokenizer from its description in a model's `input`, without loading it."""
        return cls(
            declared["type"],
            int(declared["size"]),
            definition=definition,
            pad=int(declared["pad"]),
            prefix=tuple(map(int, declared["prefix"])),
            suffix=tuple(map(int, declared["suffix"])),
            checks=tuple((str(text), tuple(tokens)) for text, tokens in declared["checks"]),
        )

    def to_json(self) -> dict[str, Any]:
        """Return the tokenizer's description for a model's `input`."""
        keys = ("type", "size", "pad", "prefix", "suffix", "checks")
        return {key: getattr(self, key) for key in keys}

    @property
    def digest(self) -> str:
        """A short text that differs between tokenizers."""
        return self.type

    @functools.cached_property
    def _engine(self) -> Any:
        engine = _load_engine(self.definition)
        for text, tokens in self.checks:
            if self._without_pad(_encode_with(engine, text)) != list(tokens):
                raise DatasetError(
                    f"this device tokenizes {text!r} differently from the machine that converted "
                    "the model; install the same version of `tokenizers` on both"
                )
        return engine

    def _without_pad(self, tokens: list[int]) -> list[int]:
        return [token for token in tokens if token != self.pad]

    def encode(self, text: str) -> list[int]:
        """Return the tokens of a text, without the prefix, the suffix and padding tokens."""
        return self._without_pad(self.encode_verbatim(text))

    def encode_verbatim(self, text: str) -> list[int]:
        """Return the tokens of a text, including any padding token that it contains."""
        return _encode_with(self._engine, text)

    def describe_pad(self) -> str:
        """Return a phrase that names the padding token in messages."""
        return f"the model's padding token {self._engine.id_to_token(self.pad)!r}"

    def decode(self, token: int, context: str = "") -> str | None:  # noqa: ARG002 - inherited
        """Return a token's entry in the vocabulary, or None for padding and unused ids."""
        return None if token == self.pad else self._engine.id_to_token(token)

    def capacity(self, window: int) -> int:
        """Return the number of a text's tokens that fit in a sample."""
        return max(0, window - len(self.prefix) - len(self.suffix))

    def to_sample(self, tokens: Sequence[int], window: int) -> list[int]:
        """Return a classifier's input: the first tokens and the special ones, then padding."""
        sample = [*self.prefix, *tokens[: self.capacity(window)], *self.suffix]
        return sample + [self.pad] * (window - len(sample))


def _encode_with(engine: Any, text: str) -> list[int]:
    # U+0085 is white space in Rust, but not in JavaScript. BERT's normalizer removes it in both.
    next_line = "" if getattr(engine.normalizer, "clean_text", False) else "\n"
    text = normalize_text(text).replace("\x85", next_line)
    return list(engine.encode(text, add_special_tokens=False).ids)


def _without_fixed_length(definition: str) -> str:
    fields = json.loads(definition) | {"padding": None, "truncation": None}
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))


@functools.lru_cache(maxsize=1)
def _load_engine(definition: str) -> Any:
    try:
        import tokenizers  # noqa: PLC0415 - optional
    except ImportError as error:
        raise DatasetError(f"the model has a Hugging Face tokenizer; {_INSTALL}") from error
    if not hasattr(tokenizers.Tokenizer, "encode"):
        raise DatasetError(f"tokenizers 1.0 and later are not supported; {_INSTALL}")
    try:
        return tokenizers.Tokenizer.from_str(_without_fixed_length(definition))
    except Exception as error:  # The library raises nothing more specific.
        raise DatasetError(f"cannot load the model's tokenizer ({error}); {_INSTALL}") from error
