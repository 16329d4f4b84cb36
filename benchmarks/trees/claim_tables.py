"""Public motor insurance claims from the R package insuranceData, fetched and checked by digest."""

import hashlib
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

import pandas as pd

_URL: Final = (
    "https://raw.githubusercontent.com/cran/insuranceData/"
    "5351f3c8e6fff843c7993b1c1d2669f6c1a58123/data/{}.rda"
)
_CACHE: Final = Path(__file__).parents[2] / "build" / "packages"
_SHA256: Final = {
    "dataCar": "830124e270ffd4a77acd70a323a977f675ead52ac492733876810d30220a0869",
    "dataOhlsson": "1d68f102a9db151f96774add0dd9c99e4a44bf2923267239d7861d533e9daa12",
}


@dataclass(frozen=True)
class ClaimTable:
    """A table of policies, and its prediction task. `inputs` do not include the region."""

    source: str
    label: str
    objective: Literal["poisson", "tweedie"]
    exposure: str
    region: str
    inputs: tuple[str, ...]


_CAR: Final = "exposure", "area", ("veh_value", "veh_body", "veh_age", "gender", "agecat")
_MOTORCYCLE: Final = "duration", "zon", ("agarald", "kon", "mcklass", "fordald", "bonuskl")
CLAIM_TABLES: Final = {
    "dataCar": ClaimTable("dataCar", "numclaims", "poisson", *_CAR),
    "dataOhlsson": ClaimTable("dataOhlsson", "antskad", "poisson", *_MOTORCYCLE),
    "dataOhlsson-cost": ClaimTable("dataOhlsson", "skadkost", "tweedie", *_MOTORCYCLE),
}


def read_claim_table(table: ClaimTable) -> pd.DataFrame:
    """Return the policies that have an exposure, with the region and all words as categories."""
    import rdata  # noqa: PLC0415 - only these tables need it

    path = _CACHE / f"{table.source}.rda"
    if not path.exists():
        _CACHE.mkdir(parents=True, exist_ok=True)
        url = _URL.format(table.source)
        try:
            with urllib.request.urlopen(url, timeout=60) as response:
                path.write_bytes(response.read())
        except OSError as error:
            raise OSError(f"cannot download {url}; save it as {path}") from error
    if hashlib.sha256(path.read_bytes()).hexdigest() != _SHA256[table.source]:
        raise ValueError(f"{path} has an unexpected digest; delete it")
    frame: pd.DataFrame = rdata.read_rda(path, default_encoding="ascii")[table.source]
    frame = frame[[table.label, table.exposure, table.region, *table.inputs]].rename(columns=str)
    words = [table.region, *frame.select_dtypes(exclude="number")]
    kinds = {name: "category" if name in words else float for name in frame}
    return frame[frame[table.exposure] > 0].astype(kinds).reset_index(drop=True)
