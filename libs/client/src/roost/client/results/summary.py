"""The comparison with local baselines in words, for the terminal and the report."""

from collections.abc import Iterator

from roost.client.formatting.text_table import format_table
from roost.client.privacy_protection import PrivacyProtection
from roost.client.results.record import ExperimentRecord
from roost.protocol.round.objective import sign_of
from roost.protocol.round.result_table import MAX_LISTED_DEVICES, Effect, Verdict
from roost.wire.name_lists import abbreviate_names

_PHRASES: dict[str, str] = {
    Verdict.BETTER: "is better than",
    Verdict.WORSE: "is worse than",
    Verdict.UNCLEAR: "shows no clear difference from",
    # Stored: 0.4.0
    Effect.EQUAL: "is equal to",  # Earlier releases stored only the sign of the difference.
}


def describe_effects(record: ExperimentRecord) -> Iterator[str]:
    """Yield sentences that state where federation helped, and which devices were not compared."""
    if not record.sites:
        yield _explain_absence(record)
        return
    version, result = record.sites[0].version, record.state.result
    compared = [site for site in record.sites if site.overall_verdict]
    if len(compared) > 1 and (overall := compared[0].overall_verdict):
        samples = sum(site.samples or 0 for site in compared)
        yield (
            f"Overall, version {version} {_PHRASES[overall]} training alone "
            f"({samples:,} held-out samples)."
        )
    for outcome, phrase in _PHRASES.items():
        if names := [s.device for s in record.sites if (s.verdict or s.effect) == outcome]:
            yield (
                f"Version {version} {phrase} training alone on {len(names)} of "
                f"{len(record.sites)} devices: {abbreviate_names(names)}."
            )
    if record.metric is None or result is None:
        yield f"No version is ranked, so the last one, version {version}, is compared."
    elif names := [
        site.device
        for site in record.sites
        if (site.verdict or site.effect) in (Verdict.BETTER, Effect.EQUAL)
        if site.best_alone is not None
        if sign_of(result.objective or "") * (site.best_alone - site.federated[record.metric]) > 0
    ]:
        devices = abbreviate_names(names)
        yield f"With another number of rounds, training alone was better on {devices}."
    if record.state.continues:
        yield (
            "Training alone began from an already trained version, which may include other "
            "devices' data. Use --fresh to compare from scratch."
        )
    yield from (f"{site.device}: {site.note}." for site in record.sites if site.note)


def _explain_absence(record: ExperimentRecord) -> str:
    if record.state.fit:
        return "Boosted trees are not compared with training alone."
    if PrivacyProtection.of(record.state.order or {}).is_private:
        return "Devices are not compared under secure aggregation or differential privacy."
    if not (record.state.order or {}).get("local_baselines"):
        if record.pooled_baseline:
            return f"No device trained alone, because there are more than {MAX_LISTED_DEVICES}."
        return "No device trained alone. To compare, repeat the run with --local-baselines."
    if not record.state.state.final:
        return "The local baselines have not finished yet."
    return f"There are no local baselines to show: {record.gap or 'no round completed'}."


def format_comparison(record: ExperimentRecord) -> list[str]:
    """Return the comparison as lines for a terminal."""
    rows = record.site_rows()
    return [*(format_table(list(rows[0]), rows) if rows else ()), *describe_effects(record)]
