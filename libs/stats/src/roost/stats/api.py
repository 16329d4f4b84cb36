"""The statistics API: each analysis is a method that returns a `Result`."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final, Unpack

from roost.client.errors import UsageError
from roost.client.model_download import fetch_header
from roost.client.models import check_model_name, find_version, publish_new_model
from roost.client.rounds import RESPONSE_TIMEOUT_S, ConnectionFactory
from roost.client.state.queries import model_index
from roost.client.version_selection import model_versions
from roost.protocol.round.formats.model import Model
from roost.protocol.round.messages import ModelIndex
from roost.stats import classification, correlation, description, frequencies
from roost.stats.baseline import baseline
from roost.stats.classification import Classifier
from roost.stats.errors import require_packages
from roost.stats.options import OptionArguments, Options, check_range
from roost.stats.regressions import regression
from roost.stats.regressions.regularization import Regularization, Ridge
from roost.stats.results import Result
from roost.stats.study import Study
from roost.stats.time_to_event.cox import cox
from roost.stats.time_to_event.survival import km
from roost.stats.transport import open_study

_RELATIVE_RISK: Final = (
    "The model predicts a relative risk, not a probability: the ratio of two rows' predictions is "
    "their hazard ratio within one stratum. It has no baseline hazard, which would reveal event "
    "times."
)


class Stats:
    """The statistics API: analyses of the devices' tables, of which the server sees only totals.

    Every method takes the dataset as `data`, and the keyword arguments that
    `roost.stats.options.Options` describes, such as `where`, `by` and `min_count`. All but
    `describe`, `histogram` and `roc` need the extra `stats`.

    Every method can raise these errors, from `roost.stats.errors`:

    * `AnalysisRefusedError`: a device owner's policy forbids the analysis.
    * `CohortChangedError`: a device went offline, or its table was imported again.
    * `FitError`: separation, collinearity or non-convergence (`glm` and `cox`).
    """

    def __init__(self, connect: ConnectionFactory) -> None:
        self._connect = connect

    def describe(
        self,
        data: str,
        columns: Sequence[str] = (),
        *,
        quantiles: Sequence[float] = description.QUARTILES,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Summarize columns, by default all. The tables are `numeric` and `categories`."""
        with self._study("describe", " ".join(_as_list(columns)), data, options) as study:
            return description.describe(study, _as_list(columns), quantiles)

    def baseline(
        self,
        data: str,
        columns: Sequence[str] = (),
        *,
        medians: Sequence[str] = (),
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Build a baseline table by group. Owners allow it as `describe`.

        The table `baseline` is formatted text, and `differences` has each column's standardized
        mean difference. The tables of `describe` follow.

        Args:
            data: The dataset.
            columns: The columns, in the table's order; by default all.
            medians: The numeric columns to show as median and quartiles instead of mean and SD.
            options: The shared options.
        """
        with self._study("describe", " ".join(_as_list(columns)), data, options) as study:
            return baseline(study, _as_list(columns), _as_list(medians))

    def histogram(
        self,
        data: str,
        column: str,
        *,
        bins: int | Sequence[float] | None = None,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Count the rows in each bin or category of a column. The table is `bins`.

        Args:
            data: The dataset.
            column: The column.
            bins: The edges, or the number of bins. Without `bounds` for the column, that number is
                approximate, so that the edges are round. None means 20.
            options: The shared options.
        """
        with self._study("histogram", column, data, options) as study:
            return frequencies.histogram(study, column, bins)

    def crosstab(
        self, data: str, rows: str, columns: str, **options: Unpack[OptionArguments]
    ) -> Result:
        """Cross-tabulate two columns, with a chi-square test. The tables are `cells`, `tests`."""
        require_packages("crosstab", "scipy")
        with self._study("crosstab", f"{rows} {columns}", data, options) as study:
            return frequencies.crosstab(study, rows, columns)

    def corr(
        self,
        data: str,
        columns: Sequence[str] = (),
        *,
        confidence: float = 0.95,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Compute Pearson correlations, by default of all numeric columns. The table is `pairs`."""
        _check_inference("corr", confidence)
        with self._study("corr", " ".join(_as_list(columns)), data, options) as study:
            return correlation.corr(study, _as_list(columns), confidence)

    def glm(  # noqa: PLR0913 - one argument per option of the command
        self,
        data: str,
        formula: str,
        *,
        family: str = "gaussian",
        weights: str | None = None,
        standard_errors: str = "model",
        adjust_for_site: bool = False,
        drop_aliased: bool = False,
        ridge: Ridge = None,
        publish: str | None = None,
        confidence: float = 0.95,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Fit a generalized linear model. The tables are `coefficients`, `fit` and `tests`.

        Args:
            data: The dataset.
            formula: The model, such as `died ~ age + smoker`.
            family: `gaussian`, `binomial` or `poisson`, each with its canonical link.
            weights: A column of positive weights, or arithmetic such as `1 / p`; None for none.
            standard_errors: `model`, `robust` (HC0) or `cluster` (robust, clustered by person).
            adjust_for_site: Whether each device has its own intercept, which stays on the device.
            drop_aliased: Whether to omit each term that is a linear combination of earlier terms,
                as R does. The table `aliased` lists them.
            ridge: The L2 penalty on the standardized coefficients, or `auto` to estimate it; None
                for none. A penalized fit has no standard errors, intervals or tests.
            publish: A new name under which to publish the fit as a table model, whose topic is
                then `details["model"]`; None publishes nothing.
            confidence: The confidence level of the intervals.
            options: The shared options.
        """
        _check_inference("glm", confidence, "formulaic")
        subject = f"{formula!r} --family {family}{_variance_flags(weights, standard_errors)}"
        regularization = Regularization(drop_aliased, ridge)
        subject += " --adjust-for-site" * adjust_for_site + regularization.flags
        self._check_new_name(publish)
        models: list[Model] = []
        with self._study("glm", subject, data, options) as study:
            result = regression.glm(
                study,
                formula,
                family,
                confidence,
                weights=weights,
                standard_errors=standard_errors,
                adjust_for_site=adjust_for_site,
                regularization=regularization,
                on_model=None if publish is None else models.append,
            )
        return self._publish_fit(result, publish, models)

    def km(
        self,
        data: str,
        *,
        time: str,
        event: str,
        step: float | None = None,
        until: float | None = None,
        confidence: float = 0.95,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Estimate Kaplan-Meier curves. The tables are `curve`, `summary` and `tests`.

        Args:
            data: The dataset.
            time: The column of durations, or arithmetic such as `last_seen - enrolled`.
            event: A column that is 1 for an event and 0 if censored, or a condition such as
                `status == dead`.
            step: The length of the intervals to which times are rounded up; None chooses one.
            until: The time at which all rows are censored; None covers all times, or with
                `min_count=1`, four standard deviations after the mean time.
            confidence: The confidence level of the bands.
            options: The shared options. With `by`, a log-rank test compares the groups.
        """
        _check_inference("km", confidence)
        with self._study("km", f"--time-column {time} --event {event!r}", data, options) as study:
            return km(study, time, event, step, until, confidence)

    def cox(  # noqa: PLR0913 - as above
        self,
        data: str,
        formula: str,
        *,
        time: str | None = None,
        event: str | None = None,
        weights: str | None = None,
        standard_errors: str = "model",
        test_hazards: bool = False,
        drop_aliased: bool = False,
        ridge: Ridge = None,
        holdout: float | None = None,
        publish: str | None = None,
        step: float | None = None,
        confidence: float = 0.95,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Fit a Cox model, stratified by device. The tables are those of `glm`.

        Args:
            data: The dataset.
            formula: The model, such as `Surv(days, died) ~ age + strata(sex)`, or its right side.
            time: See `km`. None if the formula has `Surv()`.
            event: Likewise.
            weights: See `glm`.
            standard_errors: See `glm`.
            test_hazards: Whether to add the table `proportional_hazards`, which tests them.
            drop_aliased: See `glm`.
            ridge: See `glm`.
            holdout: The share of each device's people, from 0.05 to 0.5, to leave out of the fit.
                The table `validation` then has their concordance. None fits all rows.
            publish: See `glm`. The model predicts a relative risk, and has no baseline hazard.
            step: Round times up to its multiples; None uses exact times.
            confidence: The confidence level of the intervals.
            options: The shared options.
        """
        _check_inference("cox", confidence, "formulaic")
        subject = repr(formula) + (
            "" if time is None else f" --time-column {time} --event {event!r}"
        )
        subject += _variance_flags(weights, standard_errors) + " --test-hazards" * test_hazards
        regularization = Regularization(drop_aliased, ridge)
        subject += regularization.flags + ("" if holdout is None else f" --holdout {holdout}")
        self._check_new_name(publish)
        models: list[Model] = []
        with self._study("cox", subject, data, options) as study:
            result = cox(
                study,
                formula,
                time,
                event,
                step,
                confidence,
                weights=weights,
                standard_errors=standard_errors,
                test_hazards=test_hazards,
                regularization=regularization,
                holdout=holdout,
                on_model=None if publish is None else models.append,
            )
        return self._publish_fit(result, publish, models, _RELATIVE_RISK)

    def roc(
        self,
        data: str,
        model: str | None = None,
        *,
        version: str | int = "latest",
        positive: str | None = None,
        threshold: float | None = None,
        bins: int = 1000,
        all_rows: bool = False,
        holdout: float | None = None,
        **options: Unpack[OptionArguments],
    ) -> Result:
        """Evaluate a classifier. The tables are `summary`, `confusion`, `calibration` and `curve`.

        Args:
            data: The dataset.
            model: The name of a model for tables; None means the dataset's name.
            version: `latest`, `best` or a version number.
            positive: The class whose probability is the score; None means the model's.
            threshold: The score from which the confusion matrix counts a row as positive; None
                means the model's stored threshold, or else 0.5.
            bins: The number of bins into which scores are rounded.
            all_rows: Whether to use all labeled rows, rather than those that training holds out.
                A published `glm` holds out none, so it always uses all.
            holdout: The training's hyperparameter `holdout`, if it was set.
            options: The shared options.
        """
        classifier = self._classifier(model or data, str(version))
        with self._study("roc", classifier.topic, data, options) as study:
            return classification.roc(
                study,
                classifier,
                positive=positive,
                threshold=threshold,
                bins=bins,
                all_rows=all_rows,
                holdout=holdout,
            )

    @contextmanager
    def _study(
        self, analysis: str, subject: str, data: str, arguments: OptionArguments
    ) -> Iterator[Study]:
        options = Options.build(data, **arguments)
        with self._connect() as wire:
            yield open_study(wire, analysis, subject, options)

    def _check_new_name(self, name: str | None) -> None:
        if name is not None:
            check_model_name(name)
            self._require_unused_name(name)

    def _publish_fit(
        self, result: Result, name: str | None, models: Sequence[Model], *notes: str
    ) -> Result:
        """Publish a fit's model unless `name` is None, and add its topic to the result."""
        if name is None:
            return result
        topic = self._publish(name, models[0])
        published = (
            f"Published as {topic}; apply it with `roost model predict FILE --model {name}`. "
            "Rows with a missing value or an unknown category get no prediction."
        )
        details = {**result.details, "model": topic}
        return replace(result, notes=(*result.notes, published, *notes), details=details)

    def _require_unused_name(self, name: str) -> None:
        with self._connect() as wire:
            if model_versions(model_index(wire) or ModelIndex(), name):
                raise UsageError(f"the model {name!r} already exists; publish under another name")

    def _publish(self, name: str, model: Model) -> str:
        with self._connect() as wire:
            return publish_new_model(wire, name, model, RESPONSE_TIMEOUT_S).topic

    def _classifier(self, name: str, which: str) -> Classifier:
        with self._connect() as wire:
            version = find_version(wire, name, which)
            metadata = fetch_header(wire, version, RESPONSE_TIMEOUT_S).metadata
        if "schema" not in metadata:
            raise UsageError(f"{name} is not a model for tables (`roost model init --dataset`)")
        return Classifier.from_metadata(
            version.topic, metadata, is_private=version.privacy is not None
        )


def _variance_flags(weights: str | None, standard_errors: str) -> str:
    flags = "" if weights is None else f" --weights {weights!r}"
    return flags if standard_errors == "model" else f"{flags} --standard-errors {standard_errors}"


def _as_list(columns: Sequence[str]) -> list[str]:
    return [columns] if isinstance(columns, str) else list(columns)


def _check_inference(analysis: str, confidence: float, *packages: str) -> None:
    require_packages(analysis, "scipy", *packages)
    check_range("confidence", confidence, 0.5, 0.999999)
