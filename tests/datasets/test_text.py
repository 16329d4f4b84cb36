"""Tokenizers, and text for next-token prediction and classification."""

import json
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.datasets import DatasetError, Tokenizer, import_text, prepare_text, text_files
from roost.datasets.text import cut_next_token_samples
from roost.datasets.tokenizers import split_words
from roost.tables import ReadOptions

from tests.support.hypothesis_settings import examples

from .graphs import bigram, load, spec

VECTORS = json.loads((Path(__file__).parents[2] / "specs/vectors/tokenizers.json").read_bytes())
WORDS = {"type": "vocabulary", "words": ["good", "bad", "film", ","]}
REVIEWS = spec(
    bigram(3, np.zeros((6, 2)), each_position=False, tokenizer=WORDS, classes=["p", "n"])
)


@pytest.mark.parametrize("case", VECTORS["cases"])
def test_tokenizers_match_the_test_vectors(case):
    """DATASET-020, DATASET-021, DATASET-023, DATASET-024."""
    tokenizer = Tokenizer.from_json(case["tokenizer"])
    assert (tokenizer.encode(case["text"]), tokenizer.digest) == (case["tokens"], case["digest"])


def test_word_splitting_handles_unicode_and_hashing_matches_fnv():
    """DATASET-022, DATASET-023."""
    text = "Don\u2019t 'STOP' e\u0301te\u0301_2 हिन्दी 中文 co\xadop\u2764\ufe0f"
    expected = ["don't", "'", "stop", "'", "été", "_", "2", "हिन्दी", "中", "文", "coop"]
    assert split_words(text) == [*expected, "\u2764\ufe0f"]
    assert Tokenizer.hashing(1000).encode("foobar") == [1 + 0xBF9CF968 % 999]


@pytest.mark.parametrize(
    ("lines", "words"), [(["a", "A"], "'a' 2 times"), (["the 512"], "one word"), ([" "], "empty")]
)
def test_invalid_vocabularies_are_rejected(lines, words):
    with pytest.raises(DatasetError, match=words):
        Tokenizer.from_words(lines)


def test_missing_tokenizer_is_inferred_from_the_embedding():
    """DATASET-001, DATASET-002, DATASET-003."""
    models = [spec(bigram(4, np.zeros(shape))) for shape in ((256, 256), (50, 50), (50, 3))]
    assert [model.tokenizer.digest for model in models] == ["bytes", "hash:50", "hash:50"]
    assert [model.predicts_next_token for model in models] == [True, True, False]
    with pytest.raises(DatasetError, match="newer Roost"):
        spec(bigram(4, np.zeros((5, 5)), v=2))


@given(count=st.integers(0, 30), window=st.integers(1, 8), each_position=st.booleans())
@examples(60)
def test_each_token_is_a_target_once(count, window, each_position):
    """DATASET-026."""
    tokens = iter(range(1, count + 1))
    samples = list(cut_next_token_samples(tokens, window, each_position=each_position))
    assert all(len(sample) == window + 1 for sample in samples)
    pairs = [
        (sample[at - 1], sample[at])
        for sample in samples
        for at in range(1 if each_position else window, window + 1)
        if sample[at]
    ]
    assert pairs == [(token - 1, token) for token in range(2, count + 1)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("tokenizer", [Tokenizer(), Tokenizer.hashing(40_000)])
def test_encodings_and_chunks_do_not_change_the_tokens(tmp_path, monkeypatch, encoding, tokenizer):
    monkeypatch.setattr(text_files, "_CHUNK_CHARACTERS", 16)
    text = "Grüße aus Köln,\nschöne Straße für müde Bären. " * 5
    (tmp_path / "a.txt").write_text(text, encoding, newline="\r\n")
    import_text(tmp_path / "a.txt", tmp_path / "out", tokenizer=tokenizer, window=7)
    x, y = load(tmp_path / "out")
    assert [x[0, 0], *filter(None, x[:, 1:].ravel())] == tokenizer.encode(text)
    assert y is None


def test_documents_stay_separate_and_strays_are_skipped(tmp_path):
    root = tmp_path / "in"
    (root / "old").mkdir(parents=True)
    files = {"a.txt": b"abc", "old/b.MD": b"de", "c.txt": b"\x89PNG", "d.pdf": b"x", "e.txt": b""}
    for name, content in files.items():
        (root / name).write_bytes(content)
    imported = import_text(root, tmp_path / "out", window=3)
    assert [bytes(row) for row in load(tmp_path / "out")[0]] == [b"abc\0", b"de\0\0"]
    assert len(imported.notes) == 3
    with pytest.raises(DatasetError, match=r"c\.txt is not plain text"):
        import_text([root / "a.txt", root / "c.txt"], tmp_path / "out")


def test_a_table_and_a_directory_give_the_same_samples(tmp_path):
    """DATASET-025. The folder holds none of the device's words."""
    rows = {"n": "Bad, secret film", "p": "good\nfilm"}
    for label, text in rows.items():
        (tmp_path / "in" / label).mkdir(parents=True)
        (tmp_path / "in" / label / "1.txt").write_text(text)
    lines = "".join(f'7;"{text}";{label}\n' for label, text in rows.items())
    (tmp_path / "t.csv").write_text(f"id;review;mood\n{lines}8;good;\n")
    import_text(tmp_path / "in", tmp_path / "a", REVIEWS)
    table = import_text(
        tmp_path / "t.csv", tmp_path / "b", REVIEWS, options=ReadOptions(label="mood")
    )
    for folder in ("a", "b"):
        x, y = load(tmp_path / folder)
        assert (x.tolist(), y.tolist()) == ([[3, 5, 1], [0, 2, 4]], [1, 0])
        assert "secret" not in (tmp_path / folder / "dataset.json").read_text()
    assert "rows skipped because they have no 'mood': 1" in table.notes
    with pytest.raises(DatasetError, match="--label"):
        import_text(tmp_path / "t.csv", tmp_path / "b", REVIEWS)


def test_prompts_are_fitted_to_the_window_and_empty_text_is_rejected():
    """DATASET-027."""
    each, last = (spec(bigram(3, np.zeros((256, 256)), each_position=p)) for p in (True, False))
    assert [bytes(prepare_text(text, each)) for text in ("a", "abcd")] == [b"a", b"bcd"]
    assert bytes(prepare_text("a", last)) == b"\0\0a"
    with pytest.raises(DatasetError, match="empty"):
        prepare_text(" ", REVIEWS)


def test_a_label_that_is_a_missing_value_marker_is_named_and_can_be_kept(tmp_path):
    """TABLE-018."""
    file, out = tmp_path / "t.csv", tmp_path / "out"
    file.write_text("text,k\nguten Tag,DE\ngood day,NA\nbonjour,FR\n")
    options = ReadOptions(label="k")
    notes = import_text(file, out, text_column="text", options=options).notes
    assert "--not-missing 'k=NA'" in "".join(notes)
    options = ReadOptions(label="k", not_missing=frozenset({"NA"}))
    assert "NA" in import_text(file, out, text_column="text", options=options).class_counts
