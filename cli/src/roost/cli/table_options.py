"""Options that control how a table file is parsed, and the reporting of its errors."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
from roost.cli.errors import UsageProblem
from roost.cli.options import together
from roost.tables import LIMITS, SEPARATORS, Answers, OpenQuestions, TableProblem

reading_options = together(
    click.option(
        "--header/--no-header",
        default=None,
        show_default="found out",
        help="Whether a line names the columns. If not, they are called 1, 2, 3 and so on.",
    ),
    click.option(
        "--separator",
        type=click.Choice(list(SEPARATORS)),
        show_default="found out",
        help="Sign between two cells.",
    ),
    click.option(
        "--decimal",
        type=click.Choice([".", ","]),
        show_default="found out",
        help="Sign before a number's fraction.",
    ),
    click.option(
        "--dates",
        type=click.Choice(["day", "month", "year"]),
        show_default="found out",
        help="What comes first in a date such as 03/04/26.",
    ),
    click.option(
        "--encoding",
        metavar="NAME",
        show_default="found out",
        help="Encoding of the text, such as utf-8 or cp1250.",
    ),
    click.option(
        "--sheet", metavar="NAME", show_default="the only one", help="Sheet of a workbook."
    ),
    click.option(
        "--missing",
        multiple=True,
        metavar="TEXT",
        help="Text or number that stands for a missing value, such as ERR, or flow=0 for the "
        "column flow alone. May be given several times.",
    ),
    click.option(
        "--others-missing",
        is_flag=True,
        help="Count as missing what is no number among numbers, or no date among dates.",
    ),
    click.option(
        "--drop-marks",
        is_flag=True,
        help="Take 5.1 for 5.1 H or 5.1* where most numbers have nothing beside them.",
    ),
    click.option(
        "--limits",
        type=click.Choice(list(LIMITS)),
        show_default="asked",
        help="What a limit such as <0.01 is among numbers: 0.01, missing, or a word.",
    ),
)


def answers_from(given: Mapping[str, Any], leave_out: tuple[str, ...] = ()) -> Answers:
    """Convert the values of `reading_options` to `Answers`."""
    missing = frozenset(given["missing"])
    return Answers(**{**given, "missing": missing}, leave_out=frozenset(leave_out))


@contextmanager
def table_problems(file: Path) -> Iterator[None]:
    """Convert errors from processing a table file to command errors.

    Raises:
        UsageProblem: If the file is invalid or ambiguous, or reading or writing fails.
    """
    try:
        yield
    except OpenQuestions as error:
        questions = [question.text for question in error.questions]
        raise UsageProblem(str(error), questions=questions) from error
    except TableProblem as error:
        raise UsageProblem(str(error)) from error
    except OSError as error:
        verb = "read" if error.filename == str(file) else "write"
        raise UsageProblem(f"cannot {verb} {error.filename}: {error.strerror}") from error
