"""`roost data import` stores what a file means, or reports why it may not have."""

import errno
import json
import tracemalloc

import numpy as np
import pytest
from PIL import Image
from roost.tables import InputColumn, OutputColumn, ReadOptions, Schema, encode_table
from roost.tables.npy_writer import NpyWriter

RAMP = np.linspace(0, 1, 256).reshape(16, 16)


@pytest.fixture
def run(roost, tmp_path):
    """Return a function that imports a path, after writing any content to it."""

    def run(name, content=None, *options):
        if content is not None:
            (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return roost(
            "data", "import", tmp_path / name, "--data-dir", tmp_path, "--replace", *options
        )

    return run


@pytest.fixture
def stored(tmp_path):
    return lambda: np.load(tmp_path / "train/x.npy")


def decode(samples):
    return [bytes(sample).strip(b"\0").decode() for sample in samples]


def write_images(root, folders, pixels=None):
    for folder in folders:
        (root / folder).mkdir(parents=True)
        values = (RAMP * 255).astype("u1") if pixels is None else pixels
        Image.fromarray(values).save(root / folder / "1.tif")


@pytest.mark.parametrize(
    ("low", "high", "dtype", "code"),
    [
        (0, 1023, "u2", 0),
        (0, 4095, "u2", 0),
        (-1, 1, "f4", 0),
        (290, 320, "f4", 2),
        (-80, 0, "f4", 2),
    ],
)
def test_lost_contrast_is_reported_and_a_range_restores_it(
    run, stored, tmp_path, low, high, dtype, code
):
    """DATASET-015."""
    write_images(tmp_path / "in", "ab", (low + RAMP * (high - low)).astype(dtype))
    result = run("in")
    assert (result.code, f"from {low} to {high}" in result.err) == (code, True)
    result = run("in", None, "--shape", "16,16", "--pixel-range", f"{low},{high}")
    assert "contrast" not in result.err
    assert stored()[0].ravel().tolist() == [*range(256)]


def test_previews_show_the_stored_samples(run, tmp_path):
    """DATASET-051."""
    write_images(tmp_path / "in", ["cat"], (RAMP.T > 0.5).astype("u1") * 255)
    assert "cat\n  |        @@@@@@@@|" in run("in", None, "--shape", "3,16,16").out
    assert (
        "'to be ,'" in run("a.txt", "To be, or not", "--tokenizer", "hash:9", "--window", "2").out
    )
    assert "v: 7, 5\n" in run("s.csv", "time,v\n2,5\n1,7\n3,1\n4,2", "--window", "2").out


@pytest.mark.parametrize(
    "splits",
    [
        "training_set test_set",
        "seg_train/seg_train seg_test/seg_test",
        "train/train test/test",
        "TrainData ValData",
        "train2017/images val2017/images",
    ],
)
def test_splits_do_not_become_classes(run, tmp_path, splits):
    write_images(tmp_path / "in", [f"{split}/{name}" for split in splits.split() for name in "ab"])
    [summary] = run("in", None, "--json").json
    assert (summary["classes"], summary["held_out"]) == (["a", "b"], 2)


@pytest.mark.parametrize(
    ("folders", "code", "words"),
    [
        ("train/a train/b val/images", 2, "--leave-out 'val'"),
        ("lernen/a lernen/b probe/a probe/b", 0, "all contain 'a', 'b'"),
        ("train/a train/b val/a", 0, "no sample of 'b' is held out"),
        ("train_station test_tube", 0, "test_tube (1), train_station (1)"),
    ],
)
def test_doubtful_layouts_are_reported(run, tmp_path, folders, code, words):
    write_images(tmp_path / "in", folders.split())
    result = run("in")
    assert (result.code, words in result.out + result.err) == (code, True)


@pytest.mark.parametrize("step", ["alpha_composite", "new"])
def test_lack_of_memory_is_not_reported_as_a_corrupt_image(run, tmp_path, monkeypatch, step):
    write_images(tmp_path / "in", "a", np.zeros((4, 4, 4), "u1"))

    def fail(*_):
        raise MemoryError

    monkeypatch.setattr(Image, step, fail)
    assert "not enough memory" in run("in").err


@pytest.mark.parametrize(
    ("encoding", "text"),
    [
        ("gbk", "明天上午停电，请大家提前保存文件。"),  # noqa: RUF001
        ("big5", "明天上午停電，請大家提前儲存檔案。"),  # noqa: RUF001
        ("cp932", "明日の会議は、午後から始まります。"),
        ("euc_jp", "明日の会議は、午後から始まります。"),
        ("iso2022_jp", "明日の会議は、午後から始まります。"),
    ],
)
def test_prose_with_full_width_punctuation_is_decoded(run, stored, encoding, text):
    run("a.txt", text.encode(encoding))
    assert decode(stored()) == [text]


def test_undetectable_encoding_fails_and_suggests_the_encoding_option(run):
    result = run("a.txt", ("Thirty packets were shipped yesterday. " * 20).encode("cp037"))
    assert (result.code, "--encoding" in result.err) == (2, True)


@pytest.mark.parametrize("last", ["It was fine as usual", "Late, but fine"])
def test_a_single_text_column_is_not_split(run, stored, last):
    texts = ["It was late", "It came a day early", last]
    run("a.csv", "\n".join(["text", *texts]), "--text", "text")
    assert decode(stored()) == texts


@pytest.mark.parametrize("line", ["02/03/2026, 09:00 - Ann: hi", "3/2/26, 9:00 PM - Bo: ok"])
def test_an_exported_chat_is_text(run, stored, line):
    run("chat.txt", f"{line}\n" * 9)
    assert decode(stored())[0].startswith(line)


@pytest.mark.parametrize(
    ("name", "value", "column", "text"),
    [
        ("a.jsonl", [{"role": "user", "content": "hi"}, {"content": "yo"}], "m", "hi\nyo"),
        ("a.jsonl", [{"from": "human", "value": "hello"}], "m", "hello"),
        ("a.json", [{"from": "Ann", "text": ["a ", {"type": "bold", "text": "b"}]}], "text", "a b"),
    ],
)
def test_only_the_text_of_nested_values_is_stored(run, stored, name, value, column, text):
    """DATASET-028."""
    run(name, json.dumps({"id": 1, "m": value}), "--text", column)
    assert decode(stored()) == [text]


@pytest.mark.parametrize(
    ("start", "end", "depth", "words"),
    [
        ("[", "]", 100_000, "too deeply"),
        ('{"a":', "}", 100_000, "too deeply"),
        ("[", "]", 1, "nested values"),
    ],
)
def test_nested_values_without_text_are_refused(run, start, end, depth, words):
    result = run("a.jsonl", f'{{"id":1,"m":{start * depth}1{end * depth}}}', "--text", "m")
    assert (result.code, words in result.err) == (2, True)


@pytest.mark.parametrize(("name", "words", "code"), [("a.txt", 20_000, 0), ("a.csv", 4_000_000, 2)])
def test_a_long_line_is_examined_in_bounded_memory(run, tmp_path, name, words, code):
    run(name, "a b\nc d")  # Loads the modules.
    (tmp_path / name).write_text("word " * words)
    tracemalloc.start()
    try:
        assert run(name).code == code
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(("name", "content"), [("a.txt", "some words"), ("a.csv", "a,b\n1,2")])
def test_a_full_disk_names_the_folder(run, tmp_path, monkeypatch, name, content):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(NpyWriter, "__init__", fail)
    assert f"cannot write {tmp_path / 'train'}: No space" in run(name, content).err


@pytest.mark.parametrize("text", ["วันนี้อากาศดีมากเราไปทะเลกัน", "ມື້ນີ້ອາກາດດີຫຼາຍພວກເຮົາໄປ"])
def test_writing_systems_without_spaces_suggest_the_bytes_tokenizer(run, text):
    assert "--tokenizer bytes" in run("a.txt", f"{text} {text}", "--tokenizer", "hash:99").err
    assert "--tokenizer bytes" not in run("a.txt").err


def test_source_column_is_not_a_feature_and_filling_does_not_cross_sources(run, stored):
    table = "k,v\n1,1\n1,2\n2,\n2,5\n2,6"
    run("s.csv", table, "--window", "2", "--holdout", "0", "--fill", "1", "--source", "K")
    assert stored().tolist() == [[[1], [2]], [[5], [6]]]


@pytest.mark.parametrize("stride", [1, 2, 8])
def test_a_stride_is_reported_to_change_the_weight(run, stride):
    result = run("s.csv", "v\n" + "1\n2\n" * 20, "--stride", stride)
    assert (f"{stride} times the weight" in result.err) == (stride > 1)


@pytest.mark.parametrize("amount", ['"€1,100.50"', "1100.50 USD"])
@pytest.mark.parametrize("rows", [1, 1200])
def test_amounts_with_and_without_a_currency_are_numbers(run, stored, amount, rows):
    run("a.csv", "a,y\n" + "75.00,0\n" * rows + f"{amount},1", "--label", "y")
    assert stored()[-2:].tolist() == [[75], [1100.5]]


@pytest.mark.parametrize(
    ("name", "first", "second", "words"),
    [
        ("a", "80331", "01067", "01067 in column 'a' are read as numbers"),
        ("zip", "80331", "10115", "--words 'zip'"),
        ("a", "N", "N", "holds only 'N'"),
        ("a", "€5", "$7", "treated as categories"),
        ("a", "Mar-25", "Apr-25", "treated as categories"),
    ],
)
def test_doubtful_types_are_reported(run, name, first, second, words):
    assert words in run("a.csv", f"{name},y\n{first},0\n{second},1", "--label", "y").err


def test_a_first_month_with_a_stray_value_is_not_a_row_of_units(run):
    rows = "".join(f"2025-0{n},{n}\n" for n in range(2, 10))
    assert "--missing 'ERR'" in run("a.csv", f"month,v\n2025-01,ERR\n{rows}").err


def test_schemas_of_earlier_releases_read_their_files(tmp_path):
    file = tmp_path / "a.csv"
    for column, cell in (
        (InputColumn("# a"), "1"),
        (InputColumn("a", "yes/no"), "t"),
        (InputColumn("a", "words", words=("March 2025",)), "March 2025"),
    ):
        file.write_text(f"{column.name},b\n{cell},2\n")
        _, blocks = encode_table(file, Schema((column,), OutputColumn("y")), ReadOptions())
        assert next(blocks)[1] == [[1]]


@pytest.mark.parametrize("other", ["eval_results", "val_old/cat"])
def test_a_split_with_an_exact_name_wins_over_a_similar_name(run, tmp_path, other):
    write_images(tmp_path / "in", ["train/cat", "train/dog", "test/cat", "test/dog", other])
    assert run("in").code == 0
    description = json.loads((tmp_path / "train/dataset.json").read_bytes())
    assert (description["classes"], description["samples"]) == (["cat", "dog"], 4)
