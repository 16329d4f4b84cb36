"""Validation of training requests against the compatibility table and the devices' policies."""

import warnings
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import SITE_PROGRAM
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.partners import named_partners
from roost.client.state.service_faults import Notify
from roost.protocol.round.feature_compatibility import (
    REQUIREMENTS,
    Feature,
    FeatureConflict,
    Features,
    find_conflict,
    request_features,
)
from roost.protocol.round.messages import ExperimentStart, RoundPolicy, RoundStart
from roost.protocol.round.planning.approvals import READY
from roost.protocol.round.planning.consents import (
    REFUSED_CODES,
    UNASKABLE,
    assess_consent,
    list_training_needs,
)
from roost.protocol.round.planning.model_fit import FitProblem
from roost.protocol.round.planning.quorum import dataset_name, has_quorum
from roost.protocol.task.guest_upgrades import (
    lacks_built_in_image,
    names_retired_guest,
    upgrade_images,
)
from roost.protocol.task.presence import Presence, image_reader_id
from roost.protocol.task.projects import project_digest
from roost.protocol.task.runtimes import can_run_image
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.name_lists import abbreviate_names

TrainingRequest = RoundStart | ExperimentStart

_SUM: Final = Feature.SECURE_AGGREGATION
_COMPRESSION: Final = frozenset({Feature.QUANTIZED_UPDATES, Feature.TOP_K})
_EXCLUDE: Final = "choose other devices with --on (`participants`)"
_EXCLUDE_RESERVE: Final = "choose other devices with --reserve (`reserve`)"
_EXCLUDE_TEST: Final = "choose another device with --test-on (`test_on`), or omit that option"


class DeviceExcludedWarning(UserWarning):
    """A device will refuse some or all rounds of a request, but enough other devices remain."""


@dataclass(frozen=True, slots=True)
class _Obstacle:
    """The reason why a device cannot run a request.

    Attributes:
        reason: What prevents it.
        fix: What resolves it, other than excluding the device; empty if nothing does.
        conflict: The entry of the table, if the device conflicts directly with the request.
    """

    reason: str
    fix: str = ""
    conflict: FeatureConflict | None = None


def check_feature_conflicts(request: RoundPolicy, extra: Features = frozenset()) -> None:
    """Reject a training request that combines incompatible features.

    Args:
        request: The request, which may be partial.
        extra: Features that the request does not show, such as tuning.

    Raises:
        RoostError: If two features cannot be combined.
    """
    features = request_features(dict(request)) | extra
    if request.sum_of is not None:
        features |= {_SUM}
    if (conflict := find_conflict(features)) is not None:
        raise _error_type(conflict)(str(conflict))


def check_devices(
    request: TrainingRequest,
    presences: Iterable[Presence],
    extra: Features = frozenset(),
    tell: Notify | None = None,
    unfit: Mapping[str, FitProblem] | None = None,
) -> None:
    """Reject a request that too few of its devices can run, and warn about the others.

    Args:
        request: The completed request. It names the devices that match now, even with `among`.
        presences: The presences of all devices.
        extra: Features that the request does not show, such as tuning.
        tell: Receives the warnings; None issues them as `DeviceExcludedWarning`.
        unfit: The devices on which the model does not fit, with the reason.

    Raises:
        RoostError: If the request is bound to fail.
    """
    known = {presence.proplet_id: presence for presence in presences}
    features = (request_features(dict(request)) | extra) - {Feature.TEST_SET}
    test_on = request.test_on if isinstance(request, ExperimentStart) else None
    if test_on in known:
        # The test device evaluates alone, and adds noise only if it also trains (DP-013).
        inherited = {Feature.SCRIPT, *([Feature.DP] if test_on in request.participants else [])}
        test_features = features & inherited | {Feature.TEST_SET}
        if obstacle := _find_obstacle(request, test_features, known[test_on]):
            raise RoostError(_describe([test_on], obstacle, _EXCLUDE_TEST, "evaluate the model"))
    blocked: dict[_Obstacle, list[str]] = {}
    for name in (*request.participants, *(request.reserve or ())):
        if name in known and (obstacle := _find_obstacle(request, features, known[name])):
            blocked.setdefault(obstacle, []).append(name)
        elif unfit and name in unfit:
            blocked.setdefault(_Obstacle(unfit[name].reason, unfit[name].fix), []).append(name)
    unable = {name for names in blocked.values() for name in names}
    able = (known[name] for name in request.participants if name in known and name not in unable)
    required = named_partners(able, dataset_name(request), request.task_wasm_image)
    can_finish = has_quorum(request, unable) and not unable & required
    for obstacle, names in blocked.items():
        exclude = _EXCLUDE if names[0] in request.participants else _EXCLUDE_RESERVE
        message = _describe(names, obstacle, exclude, "take part")
        error_type = _error_type(obstacle.conflict)
        if not can_finish or error_type is UsageError:
            raise error_type(message)
        warn_excluded(message, tell, names)


def check_required_secure_aggregation(
    request: TrainingRequest, presences: Iterable[Presence], extra: Features = frozenset()
) -> None:
    """Reject a request that conflicts with the secure aggregation that owners' policies added.

    Raises:
        RoostError: If it does. The message names the devices with such a policy.
    """
    features = request_features(dict(request)) | extra
    if (conflict := find_conflict(features)) is not None:
        mount = dataset_name(request)
        owners = {presence.proplet_id for presence in presences if mount in presence.sums_of}
        names = [name for name in request.participants if name in owners]
        obstacle = _unmet_requirement(Feature.SUM_POLICY, mount, conflict, "")
        raise RoostError(_describe(names, obstacle, _EXCLUDE, "take part"))


def assume_approved(request: TrainingRequest, presences: list[Presence]) -> list[Presence]:
    """Return the presences as they will be once the request's project, if any, is approved.

    A device whose data policy excludes the project is unchanged: its owner may yet add an entry.
    """
    image, mount = request.task_wasm_image, dataset_name(request)
    digest = project_digest(image)
    return [
        device.model_copy(update={"programs": (*device.programs, digest)})
        if digest and device.may_read(mount, image) is not False
        else device
        for device in presences
    ]


def warn_excluded(message: str, tell: Notify | None, devices: Sequence[str] = ()) -> None:
    """Report that a device will refuse rounds of a request that can still complete."""
    reporter = NoticeReporter.of(tell, fallback=None)
    if reporter.tell is None:
        warnings.warn(message, DeviceExcludedWarning, stacklevel=5)
    reporter.warn(message, devices)


def _find_obstacle(
    request: TrainingRequest, features: Features, device: Presence
) -> _Obstacle | None:
    """Return why a device would refuse a request with these features, or None."""
    mount = dataset_name(request)
    images = upgrade_images(request.task_wasm_image.split(" "), load_purposes())
    runnable = [name for name in images if can_run_image(name, device.runtimes, device.programs)]
    allowed = [name for name in runnable if device.may_read(mount, name) is not False]
    image = next(iter(allowed or runnable), "")
    if image:
        features = features - {Feature.SCRIPT}  # It runs the script, or another of the images.
    if runnable and all(lacks_built_in_image(device, name) for name in runnable):
        fix = "rebuild the app with this release's Swift package"
        return _Obstacle("its app does not contain the requested guest", fix)
    own = _device_features(device, mount, image)
    direct = (find_conflict(features | {feature}) for feature in own)
    if conflict := next(filter(None, direct), None):
        can_drop = conflict.first is not Feature.TEST_SET
        fix = f"leave out {conflict.first.option}" if can_drop else ""
        return _Obstacle(conflict.summary, fix, conflict)
    if _SUM in features and not (device.supports_secure_sums or device.sums_of):
        fix = "open the phone's page over HTTPS" if Feature.PHONE in own else "update Roost there"
        return _Obstacle("secure aggregation is not supported there", fix)
    if image and mount in device.mounts:
        return _policy_obstacle(request, features, device, image)
    return None


def _device_features(device: Presence, mount: str, image: str) -> list[Feature]:
    has_data = mount in device.mounts
    present = {
        Feature.SITE: SITE_PROGRAM in device.programs,
        Feature.PHONE: device.labels.get("kind") == "phone",
        Feature.SUM_POLICY: has_data and device.min_sum_size(mount, image) > 0,
        Feature.BUDGET: has_data and mount in device.budgets,
    }
    return [feature for feature, is_present in present.items() if is_present]


def _format_allow_options(device: Presence, mount: str, image: str) -> str:
    """Return the options with which `roost data allow` lets an image train on a dataset."""
    options, has_budget = f"--dataset {mount}", mount in device.budgets
    if has_budget or not (is_training_guest(image) and device.purposes):
        options += f" --image {image_reader_id(image) or 'sha256:DIGEST'}"
    if mount in device.sums_of:
        return f"{options} --sum-of {device.sums_of[mount]}"
    return options if has_budget else f"{options} --training"


def _policy_obstacle(
    request: TrainingRequest, features: Features, device: Presence, image: str
) -> _Obstacle | None:
    """Return why the owner's policy for the request's data would refuse it, or None."""
    mount = dataset_name(request)
    size, budget = device.min_sum_size(mount, image), device.budgets.get(mount)
    consent = assess_consent(
        device, list_training_needs(request, device.proplet_id, load_purposes())
    )
    if consent.code in REFUSED_CODES:
        return _Obstacle(consent.text)
    if consent in (READY, UNASKABLE) and device.may_read(mount, image) is False:
        # Peer: 0.6.0, whose terms cover only the digests that they name.
        if is_training_guest(image) and names_retired_guest(device, mount, load_purposes()):
            return _Obstacle(
                f"the owner's terms for {mount!r} name a guest that Roost no longer ships",
                f"run `roost device update {device.proplet_id}`, after which those terms cover "
                "the current guest",
            )
        options = _format_allow_options(device, mount, image)
        return _Obstacle(
            f"the owner's policy does not allow {image} to read {mount!r}",
            f"ask the owner to run `roost data allow {options}` on the device",
        )
    is_asked = consent not in (READY, UNASKABLE) and not is_training_guest(image)
    if is_asked and device.has_default_terms(mount):
        size = 0  # An approval of the guest lifts the secure sum of an earlier approval.
    unmet = {
        Feature.SUM_POLICY: size > ((request.sum_of or MIN_SUM_DEVICES) if _SUM in features else 0),
        Feature.BUDGET: budget is not None and Feature.DP not in features,
    }
    options_to_add = {Feature.SUM_POLICY: f"--sum-of {size} (`sum_of`)"}
    for policy, required in REQUIREMENTS.items():
        if unmet[policy]:
            option = options_to_add.get(policy, required.option)
            return _unmet_requirement(policy, mount, find_conflict(features | {required}), option)
    if budget is not None and budget.problem is not None:
        return _Obstacle(
            f"the remaining privacy budget of {mount!r} is unknown: {budget.problem}",
            f"ask the owner to run `roost data budget --resume --dataset {mount}` on the device",
        )
    return None


def _unmet_requirement(
    policy: Feature, mount: str, conflict: FeatureConflict | None, option: str
) -> _Obstacle:
    """Explain that a data policy requires a feature, recommending it only if it is compatible."""
    required = REQUIREMENTS[policy]
    reason = f"{mount!r} has {policy.title} there, which requires {required.title}"
    if conflict is None:
        return _Obstacle(reason, f"add {option}")
    (other,) = conflict.pair - {required}
    fix = conflict.fix or f"leave out {other.option}"
    if required is Feature.DP and other is not Feature.TUNING:
        fix = f"add {option} and {fix}"  # Clients add secure aggregation automatically.
    return _Obstacle(f"{reason}, and Roost {conflict.summary}", fix)


def _describe(names: list[str], obstacle: _Obstacle, exclude: str, action: str) -> str:
    fixes = ", or ".join(filter(None, (obstacle.fix, exclude)))
    return f"{abbreviate_names(names)} cannot {action}: {obstacle.reason}; {fixes}"


def _error_type(conflict: FeatureConflict | None) -> type[RoostError]:
    """Return the exception class for a feature conflict, keeping exit codes stable for scripts.

    Conflicts with differential privacy, and of `sum_of` with compression, have always been usage
    errors (exit code 2). All others fail with exit code 1, as they do when a round fails.
    """
    is_usage = conflict is not None and (
        conflict.first is Feature.DP or (conflict.first is _SUM and conflict.second in _COMPRESSION)
    )
    return UsageError if is_usage else RoostError
