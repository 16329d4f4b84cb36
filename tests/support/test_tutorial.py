"""A tutorial's output matches only if everything that the page shows was printed."""

import pytest

from tests.support.tutorial import Page, matches


@pytest.mark.parametrize(
    ("shown", "output", "expected"),
    [
        ("done in  1.2 s\n", "done in 31.25 s\n", True),
        ("…\nb\n…\n", "a\na\nb\n", True),
        ("in …/data: 0.5\n", "in /home/data: 0.5\n", True),
        ("a …\n", "a b\nc\n", False),
        ("a\n", "warning\na\n", False),
        ("a\n…\nb\n", "b\na\n", False),
        ("accuracy 79.6%\n", "accuracy 69.6%\n", False),
        ("3 samples\n", "2 samples\n", False),
    ],
)
def test_only_masked_and_omitted_text_may_differ(shown, output, expected):
    assert matches(shown, output) is expected


@pytest.mark.parametrize(
    ("varies", "output", "expected"),
    [
        ("decimals", "loss 1e-05 on 20 samples\n", True),
        ("decimals", "loss 0.5 on 21 samples\n", False),
        ("numbers", "loss 2 on 1,300 samples\n", True),
        ("numbers", "loss nan on 20 samples\n", False),
        ("numbers", "loss 0.5 on 20 rows\n", False),
    ],
)
def test_only_the_marked_kind_of_number_may_vary(varies, output, expected):
    assert matches("loss 0.5 on 20 samples\n", output, varies=varies) is expected


def test_an_output_is_named_by_the_step_directly_above_it_or_by_its_marker(tmp_path):
    parts = [
        "<!-- run: first, background -->\n```sh\na\n```",
        "<!-- varies: numbers -->\n```text\n1 row\n```",
        "<!-- run: second -->\n```sh\nb\n```",
        "<!-- not compared: an example -->\n```text\nexempt\n```",
        "<!-- run: third -->\n```sh\nc\n```",
        "Some prose.",
        "```text\nunrelated\n```",
        "<!-- output: later -->\n```text\ndone\n```",
    ]
    (tmp_path / "page.md").write_text("\n\n".join(parts))
    page = Page(tmp_path / "page.md")
    assert page.commands == {"first": "a\n", "second": "b\n", "third": "c\n"}
    assert page.outputs == {"first": "1 row\n", "later": "done\n"}
    page.check("first", "2 row\n")
    with pytest.raises(AssertionError, match="shows for 'later'"):
        page.check("later", "failed\n")
