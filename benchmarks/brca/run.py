"""A Cox model on FLamby's Fed-TCGA-BRCA: `make bench ARGS="brca --flamby FOLDER"`.

FOLDER is a checkout of https://github.com/owkin/FLamby, whose README for this dataset states the
terms of use of TCGA's rows. The rows are copied only to a temporary folder.
"""

import hashlib
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from lifelines.utils import concordance_index

from benchmarks.flamby import FLAMBY, hospitals, predict, read_table, row

COMMAND: Final = ("stats", "cox", "Surv(T, E) ~ .", "--ridge", "auto", "--dataset", "brca")
METHOD: Final = (
    f"Breast cancer survival (Fed-TCGA-BRCA) on the split of {FLAMBY}: six regions with 866 "
    "training patients and 39 columns. One command fits and publishes the model: "
    "`roost stats cox 'Surv(T, E) ~ .' --ridge auto --dataset brca --publish brca`. It chooses the "
    "penalty from the training patients alone. The value is lifelines' concordance index of "
    "`roost model predict` over all 222 test patients together, as FLamby scores it. They include "
    "only 32 deaths, so small differences are ties. FLamby's values are means of five seeds, for "
    "models trained by gradient descent. Add `--flamby FOLDER` to the command below, where FOLDER "
    "is a checkout of FLamby."
)
FOLDER: Final = "flamby/datasets/fed_tcga_brca"
PATIENTS, SPLIT = "brca.csv", "dataset_creation_scripts/train_test_split.csv"
SHA256: Final = {
    PATIENTS: "07cb53423f7d579d33cfdbf2cba57b2aee75318b85866c68ce39a75b1f1ba020",
    SPLIT: "1249c6543a4060ff0fdaf8510fc37017755836db6c9fc5e6af96057c36510990",
}
REGIONS: Final = 6
BEST_FEDERATED, POOLED = 0.842, 0.704


def read_folds(checkout: Path) -> dict[str, list[dict[str, str]]]:
    """Return the patients, without their ids, by FLamby's folds, such as `train_0`."""
    for name, expected in SHA256.items():
        file = checkout / FOLDER / name
        if not file.is_file():
            sys.exit(f"{file} does not exist; --flamby must name a checkout of owkin/FLamby")
        if hashlib.sha256(file.read_bytes()).hexdigest() != expected:
            sys.exit(f"{file} differs from the benchmark's; check out FLamby's commit edacf54d")
    fold_of = {entry["pid"]: entry["fold2"] for entry in read_table(checkout / FOLDER / SPLIT)}
    folds: dict[str, list[dict[str, str]]] = {fold: [] for fold in fold_of.values()}
    for patient in read_table(checkout / FOLDER / PATIENTS):
        if fold := fold_of.get(patient.pop("pid")):
            folds[fold].append(patient)
    return folds


def measure(checkout: Path) -> list[dict[str, Any]]:
    """Fit the model on six devices, and return the rows of the results table."""
    folds = read_folds(checkout)
    training = [folds[f"train_{region}"] for region in range(REGIONS)]
    test = [patient for region in range(REGIONS) for patient in folds[f"test_{region}"]]
    with (
        tempfile.TemporaryDirectory() as name,
        hospitals(Path(name), "brca", "E", training) as site,
    ):
        (result,) = site.roost(*COMMAND, "--publish", "brca")
        risks = predict(site, "brca", test, "relative risk of E")
    times, events = ([float(patient[key]) for patient in test] for key in ("T", "E"))
    score = concordance_index(times, [-float(risk) for risk in risks], events)
    (fit,) = result["tables"]["fit"]
    what = f"concordance on {len(test)} test patients; ridge {fit['ridge']:g}"
    best = f"{FLAMBY}, best federated (FedAdam, FedYogi)"
    return [
        row(what, score, "", best, BEST_FEDERATED, margin=0.01),
        row(what, score, "", f"{FLAMBY}, pooled", POOLED),
    ]
