"""Lines of tables and keys."""

import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.toml import InvalidTomlError, find_line, index_lines, read_toml

DOCUMENT = '''\
# a comment with [brackets] and a = 1
a = 1

[[launch]]
topic = "x" # [[launch]]
key = """
[[launch]]
not = "a key"
"""
literal = \'\'\'
x = 1\'\'\'
[launch.task]
mounts = [
  "a", # ]
  "b]",
]
[launch.task.env]
ROUND = "x"
"b c" = 'y'
a . b.c = { d = 2, e = "}" }
[[launch.task.inputs]]
name = "m"
[[launch.task.inputs]]
name = "n"
  [[launch]]
  topic = "y"
[[launch.task.inputs]]
x = "\\"#\\\\"
[ other . "quoted" ]
z = 1979-05-27T07:32:00Z'''

EXPECTED = {
    ("a",): 2,
    ("launch",): 4,
    ("launch", 0): 4,
    ("launch", 0, "topic"): 5,
    ("launch", 0, "key"): 6,
    ("launch", 0, "literal"): 10,
    ("launch", 0, "task"): 12,
    ("launch", 0, "task", "mounts"): 13,
    ("launch", 0, "task", "env"): 17,
    ("launch", 0, "task", "env", "ROUND"): 18,
    ("launch", 0, "task", "env", "b c"): 19,
    ("launch", 0, "task", "env", "a"): 20,
    ("launch", 0, "task", "env", "a", "b"): 20,
    ("launch", 0, "task", "env", "a", "b", "c"): 20,
    ("launch", 0, "task", "inputs"): 21,
    ("launch", 0, "task", "inputs", 0): 21,
    ("launch", 0, "task", "inputs", 0, "name"): 22,
    ("launch", 0, "task", "inputs", 1): 23,
    ("launch", 0, "task", "inputs", 1, "name"): 24,
    ("launch", 1): 25,
    ("launch", 1, "topic"): 26,
    ("launch", 1, "task", "inputs"): 27,
    ("launch", 1, "task", "inputs", 0): 27,
    ("launch", 1, "task", "inputs", 0, "x"): 28,
    ("other", "quoted"): 29,
    ("other", "quoted", "z"): 30,
}


def test_index_lines_locates_every_table_and_key() -> None:
    """The document has multi-line values and values that look like headers."""
    tomllib.loads(DOCUMENT)
    assert index_lines(DOCUMENT) == EXPECTED


@pytest.mark.parametrize(
    ("path", "line"),
    [
        (("launch", 0, "task", "mounts", 1), 13),
        (("launch", 0, "task", "nothing"), 12),
        (("launch", 7), 4),
        (("nowhere", "x"), 1),
        ((), 1),
    ],
)
def test_find_line_falls_back_to_the_nearest_parent(path: tuple[str | int, ...], line: int) -> None:
    assert find_line(index_lines(DOCUMENT), path) == line


def test_blank_document_has_an_empty_index() -> None:
    assert index_lines("") == {}
    assert index_lines(" \n# x\n\t") == {}


def test_crlf_and_utf8_bom_are_accepted_and_utf16_is_rejected() -> None:
    """Notepad starts UTF-8 files with a byte order mark."""
    assert read_toml(b"\xef\xbb\xbf[t]\r\nx = 1\r\n") == (
        {"t": {"x": 1}},
        {("t",): 1, ("t", "x"): 2},
    )
    with pytest.raises(
        InvalidTomlError, match="line 1: not UTF-8: save the file with that encoding"
    ):
        read_toml("x = 1".encode("utf-16"))


@pytest.mark.parametrize(
    "line",
    ['a = "x', 'a = x"', "a = 'x", 'a = ["x]', 'a = ["x, "y"]', 'a = ["x", y"] # z', 'a = "x\r'],
)
def test_missing_quote_is_reported_with_its_line(line: str) -> None:
    with pytest.raises(InvalidTomlError, match=r"^line 2: .*a quote is probably missing"):
        read_toml(f"b = \"it's\" # it's\n{line}\nc = 1\n".encode())


@pytest.mark.parametrize("line", ["a = x", "a = 'x' 'y'", "a = # it's"])
def test_other_syntax_errors_do_not_suggest_a_missing_quote(line: str) -> None:
    with pytest.raises(InvalidTomlError) as problem:
        read_toml(line.encode())
    assert "quote" not in problem.value.text


NAMES = st.sampled_from(["a", "b-2", "'c d'", '"e.f"', "7"])
VALUES = st.sampled_from(
    ["1", '"x"', "'#'", '"""\n=\n"""', "'''\n[x]'''", "[\n1, # ]\n[2],\n]", "{ k = 'v', l = [1] }",
     '"\\""', "1.5e3", "true", '""""quoted" """', "''"]
)  # fmt: skip


@given(st.lists(st.tuples(st.text(" \n", max_size=3), VALUES), max_size=8))
def test_key_lines_are_correct_for_arbitrary_values(items: list[tuple[str, str]]) -> None:
    text = "".join(f"{gap}\nkey{i} = {value} # c\n" for i, (gap, value) in enumerate(items))
    assert set(tomllib.loads(text)) == {f"key{i}" for i in range(len(items))}
    lines = index_lines(text)
    for i in range(len(items)):
        assert text.split("\n")[lines[(f"key{i}",)] - 1].strip().startswith(f"key{i} =")
    assert len(lines) == len(items)


@given(st.lists(st.tuples(NAMES, st.booleans()), min_size=1, max_size=6))
def test_array_table_headers_and_nested_keys_are_indexed(items: list[tuple[str, bool]]) -> None:
    text = "".join(f"[[t]]\n[t.{name}]\nx = {i}\n" for i, (name, _) in enumerate(items))
    lines = index_lines(text)
    for i, table in enumerate(tomllib.loads(text)["t"]):
        assert lines[("t", i)] == 3 * i + 1
        assert lines[("t", i, next(iter(table)), "x")] == 3 * i + 3
