"""The code that a round's participants ran, and warnings if it differs (CODE-006)."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.training_warnings import format_participants
from roost.protocol.round.provenance import CodeVariant, ModelCode, Provenance
from roost.wire.ids import DERIVED_SEPARATOR

_MAX_SHOWN: Final = 3


def code_reports(context: RoundContext) -> dict[str, Provenance | None]:
    """Return the report of each participant whose update counts.

    Under secure aggregation there are no individual updates, so the tasks carry the reports.
    """
    return {
        proplet_id: (task.provenance if (task := context.task(proplet_id)) else None)
        if context.round.policy.is_summed
        else participant.accepted.provenance
        for proplet_id, participant in context.participants()
        if participant.accepted
    }


def code_warnings(context: RoundContext, code: ModelCode | None) -> Iterator[str]:
    """Yield warnings about the code that produced a round's version.

    Different sources are reported in every round. Different libraries and missing reports are
    common, and are not repeated if the experiment's previous round had them too.
    """
    if code is None:
        return
    previous = _previous_code(context)
    if _differ(code.variants):
        is_one_project = len({variant.project for variant in code.variants}) == 1
        variants = "; ".join(
            f"{(is_one_project and variant.sources) or variant.short_digest:.12} on "
            f"{variant.device_list}"
            for variant in code.variants
        )
        yield (
            f"the devices ran different code ({variants}), so their average may be meaningless; "
            "send all of them the same code with `roost experiment start ./FOLDER`"
        )
    elif previous and not _differ(previous.variants) and _differ(code.variants + previous.variants):
        yield (
            f"this round ran different code ({code.short_digests} on "
            f"{code.variants[0].device_list}) than the previous one ({previous.short_digests})"
        )
    if (unreported := _unreported(code)) and not (previous and _unreported(previous)):
        yield (
            f"the code on {unreported} cannot be compared with the others, because of the owner's "
            "data policy or an earlier release of Roost"
        )
    known = _mixed_libraries(previous) if previous else []
    if mixed := [name for name in _mixed_libraries(code) if name not in known]:
        reports = code_reports(context)
        details = "; ".join(_describe_library(name, reports) for name in mixed[:_MAX_SHOWN])
        yield f"library versions differ between the devices: {details}"
    if previous and (changed := _changed_libraries(previous, code)):
        details = "; ".join(changed[:_MAX_SHOWN])
        yield f"this round used other libraries or shared modules than the previous one: {details}"


def _previous_code(context: RoundContext) -> ModelCode | None:
    """Return the code of the base model, if the same experiment produced it."""
    base = context.index.find(context.round.model_uri) if context.index else None
    prefix = context.round.round_id.partition(DERIVED_SEPARATOR)[0] + DERIVED_SEPARATOR
    return base.code if base and base.publish_id.startswith(prefix) else None


def _differ(variants: tuple[CodeVariant, ...]) -> bool:
    return _has_several(code.sources for code in variants) or _has_several(
        code.project for code in variants
    )


def _has_several(values: Iterable[str | None]) -> bool:
    return len(set(values) - {None}) > 1


def _unreported(code: ModelCode) -> str:
    """Return the devices that reported no digest; empty if there are none."""
    return "".join(
        variant.device_list for variant in code.variants if not (variant.sources or variant.project)
    )


def _mixed_libraries(code: ModelCode) -> list[str]:
    """Return the libraries whose versions differ in more than the patch level or the build."""
    return [name for name, versions in code.libraries.items() if len(_minor_versions(versions)) > 1]


def _changed_libraries(previous: ModelCode, code: ModelCode) -> list[str]:
    """Describe the libraries that two rounds both used, but with no minor version in common."""
    return [
        f"{name} {'/'.join(versions)} (was {'/'.join(earlier)})"
        for name, versions in code.libraries.items()
        if (earlier := previous.libraries.get(name))
        and _minor_versions(versions).isdisjoint(_minor_versions(earlier))
    ]


def _minor_versions(versions: Iterable[str]) -> set[str]:
    return {".".join(version.split(".")[:2]) for version in versions}


def _describe_library(name: str, reports: Mapping[str, Provenance | None]) -> str:
    devices: dict[str, list[str]] = {}
    for proplet_id, report in reports.items():
        if report and name in report.libraries:
            devices.setdefault(report.libraries[name], []).append(proplet_id)
    versions = list(devices.items())[:_MAX_SHOWN]
    return f"{name} " + " and ".join(
        f"{version} ({format_participants(tuple(names))})" for version, names in versions
    )
