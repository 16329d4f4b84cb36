"""Reporting the parts of texts that a model does not receive (DATASET-064)."""

from collections.abc import Iterable, Iterator
from itertools import chain, islice

from roost.datasets.pretrained_tokenizer import PretrainedTokenizer
from roost.datasets.tokenizers import Tokenizer


class TextLosses:
    """A counter of the texts that are truncated or contain the tokenizer's padding token."""

    def __init__(self, tokenizer: Tokenizer, window: int, *, keeps_end: bool = False) -> None:
        """Create a counter for samples of `window` tokens, from the end of a text or its start."""
        self._part = "last" if keeps_end else "first"
        self._tokenizer, self._window = tokenizer, window
        self._pretrained = tokenizer if isinstance(tokenizer, PretrainedTokenizer) else None
        self._truncated = self._with_padding = 0

    def encode(self, chunks: Iterable[str]) -> tuple[list[int], list[str]]:
        """Return the first tokens of a text that fit in a sample, and notes about what was lost."""
        pretrained, capacity = self._pretrained, self._tokenizer.capacity(self._window)
        encode = pretrained.encode_verbatim if pretrained else self._tokenizer.encode
        pad = pretrained.pad if pretrained else None
        rest = chain.from_iterable(map(encode, chunks))
        start = list(islice(rest, capacity))
        tokens = list(islice((t for t in chain(start, rest) if t != pad), capacity + 1))
        notes = []
        if len(tokens) > capacity:
            self._truncated += 1
            notes.append(f"the text was truncated to its {self._part} {self._window} tokens")
        if pretrained and pad in start:
            self._with_padding += 1
            notes.append(f"{pretrained.describe_pad()} was removed")
        return tokens[:capacity], notes

    def summarize(self) -> Iterator[str]:
        """Yield the number of texts with each kind of loss."""
        if self._truncated:
            yield f"texts truncated to their {self._part} {self._window} tokens: {self._truncated}"
        if self._pretrained and self._with_padding:
            token = self._pretrained.describe_pad()
            yield f"texts from which {token} was removed: {self._with_padding}"
