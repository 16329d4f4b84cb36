"""A round's progress in one line."""

import re
from pathlib import Path

import pytest
from roost.cli.output import CommandOutput
from roost.cli.rounds.progress import (
    format_best_version,
    format_round_outcome,
    format_round_state,
    format_staleness,
)
from roost.cli.wait_with_progress import ExperimentReporter
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    ModelLine,
    RoundComplete,
    RoundState,
    RoundStatus,
)

from tests.support.model_versions import version


def test_large_round_status_names_three_devices_and_counts_the_rest() -> None:
    """The round state lists only the first 50 missing or failed devices (ROUND-030)."""
    names = tuple(f"p{number:05d}" for number in range(50))
    state = RoundState(
        round_id="r",
        state=RoundStatus.OPEN,
        model_uri="fl/models/m_v0",
        k_of_n=9_000,
        participants=10_000,
        updates=4_000,
        missing=names,
        failed=dict.fromkeys(names, "trap"),
        failures=120,
    )
    assert format_round_state(state) == (
        "round r: open, 4000 of 10000 updates, waiting for p00000, p00001, p00002 and 5997 more, "
        "failed: p00000, p00001, p00002 and 117 more"
    )


def test_small_round_status_names_every_device() -> None:
    state = RoundState(
        round_id="r",
        state=RoundStatus.OPEN,
        model_uri="fl/models/m_v0",
        k_of_n=2,
        participants=3,
        updates=1,
        missing=("a", "b"),
        failed={"b": "trap"},
        failures=1,
    )
    assert format_round_state(state) == "round r: open, 1 of 3 updates, waiting for a, b, failed: b"


@pytest.mark.parametrize(
    ("staleness", "updates", "said"),
    [
        ({}, 3, ""),
        ({"a": 1}, 3, " (1 of them 1 round late)"),
        ({"a": 1, "b": 4}, 3, " (2 of them 1 to 4 rounds late)"),
        ({"a": 2}, 1, " (2 rounds late)"),
    ],
)
def test_staleness_note_reports_count_and_age_of_stale_updates(
    staleness: dict[str, int], updates: int, said: str
) -> None:
    assert format_staleness(staleness, updates) == said


def test_device_still_training_is_not_reported_as_missing() -> None:
    """The device's update may count in a later round."""
    complete = RoundComplete(
        round_id="e:0001",
        outcome=RoundStatus.COMPLETED,
        model_topic="fl/models/m_v1",
        updates=1,
        samples=10,
        duration_s=2.0,
        verdicts={"a": "accepted", "b": "missing: it still trained"},
    )
    assert format_round_outcome(complete).splitlines()[1:] == ["  still training: b"]
    cut_off = complete.model_copy(update={"verdicts": {"a": "accepted", "b": "missing"}})
    assert format_round_outcome(cut_off).splitlines()[1:] == ["  no update from b"]


@pytest.mark.parametrize(
    ("traffic", "said"),
    [
        (0, "in 1.5 s"),
        (400, "in 1.5 s, 0.01 MB"),
        (193_898, "in 1.5 s, 0.19 MB"),
        (1_234_567_890, "in 1.5 s, 1234.57 MB"),
    ],
)
def test_outcome_shows_traffic_if_reported(traffic: int, said: str) -> None:
    """Older coordinators do not report traffic."""
    complete = RoundComplete(
        round_id="r",
        outcome=RoundStatus.COMPLETED,
        model_topic="fl/models/m_v1",
        duration_s=1.5,
        traffic=traffic,
    )
    assert format_round_outcome(complete).endswith(f"over 0 samples {said}")


@pytest.mark.parametrize(
    ("late", "measured", "said"),
    [
        (4, 0, "best evaluated version: fl/models/m_v0, .* Not evaluated: 4 of 4"),
        (4, 1, "best evaluated version: fl/models/m_v1, .* Not evaluated: 3 of 4"),
        (4, 2, "best version: fl/models/m_v2, accuracy 0.2 on 9 samples held out$"),
        (None, 0, "best evaluated version: fl/models/m_v0, "),
        (None, 1, "best version: fl/models/m_v1, "),
    ],
)
def test_best_version_is_qualified_if_some_versions_were_not_evaluated(
    late: int | None, measured: int, said: str
) -> None:
    """Regression: after asynchronous rounds, the untrained model was called the best."""
    line = ModelLine(
        latest=4,
        versions=tuple(
            version(
                number,
                f"e:{number:04d}" if number else "initial",
                evaluation={"accuracy": number / 10, "num_samples": 9}
                if number <= measured
                else {},
            )
            for number in range(5)
        ),
    )
    end = ExperimentState(
        experiment_id="e",
        state=ExperimentStatus.COMPLETED,
        rounds=4,
        rounds_completed=4,
        order={"max_staleness": late},
    )
    assert line.best is not None
    assert re.match(said, format_best_version(line.best, line, end))


def test_round_lines_match_the_manual(capsys: pytest.CaptureFixture[str]) -> None:
    manual = (Path(__file__).parents[3] / "docs/getting-started/quickstart.md").read_text()
    shown = re.findall(r"^round +\d.*$", manual, re.MULTILINE)
    assert len(shown) == 3
    for line in shown:
        number, rounds, updates, learning, seconds, _, share = map(
            float, re.findall(r"[\d.]+", line)
        )
        complete = RoundComplete(
            round_id=f"e:{number:04.0f}",
            outcome=RoundStatus.COMPLETED,
            model_topic=f"fl/models/global_model_v{number:.0f}",
            updates=int(updates),
            duration_s=seconds,
        )
        teller = ExperimentReporter(CommandOutput(), int(rounds), int(learning))
        teller.report_round(complete, {"accuracy": share}, where="on the test set")
        assert capsys.readouterr().out == f"{line}\n"


def test_traffic_is_an_upper_bound_if_frozen_tensors_may_be_cached() -> None:
    fields = {"model_topic": "fl/models/m_v1", "traffic": 45_000_000, "non_trainable": 100}
    complete = RoundComplete(round_id="r", outcome=RoundStatus.COMPLETED, **fields)
    assert "at most 45 MB" in format_round_outcome(complete)
    cached = complete.model_copy(update={"cached_traffic": 44_900_000})
    assert "about 0.1 MB" in format_round_outcome(cached)


def test_outcome_shows_ignored_fields_and_why_an_update_was_rejected() -> None:
    failed = RoundComplete(
        round_id="r",
        outcome=RoundStatus.FAILED,
        updates=0,
        samples=0,
        duration_s=2.0,
        verdicts={},
        ignored_fields=("secure_aggregation",),
        last_refusal="a: unknown field 'numSamples'",
    )
    assert format_round_outcome(failed).splitlines()[1:] == [
        "  last rejection: a: unknown field 'numSamples'",
        "  warning: ignored unknown request fields: 'secure_aggregation'",
    ]
