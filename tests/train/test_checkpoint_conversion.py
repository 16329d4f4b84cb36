"""Checkpoints whose tensors transformers 5 renames or converts when it loads them (PROG-063)."""

import sys
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from roost.train.errors import ModelMismatchError
from roost.train.frameworks.hugging_face import match_checkpoint_names

MODULE = SimpleNamespace(base_model_prefix="vit")


@dataclass
class Transform:
    """A stub of the library's `WeightTransform`."""

    source: str
    target: str


class Renaming(Transform):
    """A transform that changes only the name."""


class Converter(Transform):
    """A transform that also changes the values."""


def rename_source_key(
    name: str, renamings: list[Renaming], converters: list[Converter]
) -> tuple[str, str | None]:
    for renaming in renamings:
        name = name.replace(renaming.source, renaming.target)
    for converter in converters:
        if converter.source in name:
            return name.replace(converter.source, converter.target), converter.source
    return name, None


@pytest.fixture(autouse=True)
def loading(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Install a stub of the library's weight conversion modules."""
    transforms = [
        Renaming("query", "q_proj"),
        Renaming("norm1", "norm2"),
        Renaming("norm0", "norm1"),
        Converter("fused", "gate"),
    ]
    mapping = SimpleNamespace(get_model_conversion_mapping=lambda _: transforms)
    stub = SimpleNamespace(
        WeightRenaming=Renaming,
        WeightConverter=Converter,
        rename_source_key=rename_source_key,
        dot_natural_key=str,
    )
    monkeypatch.setitem(sys.modules, "transformers.conversion_mapping", mapping)
    monkeypatch.setitem(sys.modules, "transformers.core_model_loading", stub)
    return stub


@pytest.mark.parametrize(
    ("own", "stored", "expected"),
    [
        (["vit.q_proj", "head"], ["vit.query", "head"], {"vit.query": "vit.q_proj"}),
        (["vit.q_proj"], ["query"], {"query": "vit.q_proj"}),
        (["norm1", "norm2"], ["norm0", "norm1"], {"norm0": "norm1", "norm1": "norm2"}),
        (["norm1", "norm2"], ["norm1", "norm2"], {}),
        (["vit.query"], ["query"], {"query": "vit.query"}),
        (["q_proj"], ["query", "q_proj"], {}),
        (["q_proj"], ["key"], {}),
    ],
    ids=["renamed", "prefix", "chain", "module's names", "not renamed", "ambiguous", "unknown"],
)
def test_names_follow_the_library_mapping(
    own: list[str], stored: list[str], expected: dict[str, str]
) -> None:
    assert match_checkpoint_names(MODULE, own, stored) == expected


def test_a_conversion_beyond_renaming_names_the_workaround() -> None:
    with pytest.raises(ModelMismatchError, match=r"'fused' .* 'vit.gate'.*save_original_format"):
        match_checkpoint_names(MODULE, ["vit.gate", "vit.up"], ["fused"])


def test_two_checkpoint_tensors_with_the_same_target_are_rejected() -> None:
    with pytest.raises(ModelMismatchError, match=r"'norm1' .* 'norm2'"):
        match_checkpoint_names(MODULE, ["norm1", "norm2"], ["norm0", "norm1", "norm2"])


def test_another_library_version_falls_back_to_prefixes(loading: SimpleNamespace) -> None:
    del loading.rename_source_key
    assert match_checkpoint_names(MODULE, ["vit.q_proj", "vit.w"], ["query", "w"]) == {"w": "vit.w"}
