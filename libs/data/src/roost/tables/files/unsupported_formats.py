"""Recognizing unsupported file formats, and explaining how to convert them."""

import re
from typing import Final

from roost.tables.diagnostics import TableError

SIGNATURE_BYTES: Final = 4096
"""The number of leading bytes used to identify a file's format."""
_BINARY: Final = (
    (rb"\x1f\x8b", "compressed with gzip: unpack it first"),
    (rb"BZh", "compressed with bzip2: unpack it first"),
    (rb"\xfd7zXZ", "compressed with xz: unpack it first"),
    (rb"\x28\xb5\x2f\xfd", "compressed with zstd: unpack it first"),
    (rb"7z\xbc\xaf|Rar!", "an archive: unpack it first"),
    (rb"SQLite format 3", "a SQLite database: save the table as CSV"),
    (rb"%PDF", "a PDF file: save its table as CSV"),
    (rb"\x89PNG|\xff\xd8\xff|GIF8", "an image"),
    (rb"\*\*COMPRESSED\*\*", "a SAS CPORT file: export it as CSV in SAS"),
    (rb"\x00\x01\x00\x00Standard (?:Jet|ACE) DB", "an Access database: export the table as CSV"),
    (rb"(?s).{8}DUCK.\x00", "a DuckDB database: export the table as CSV"),
    (rb"(?s)[\x03\x30\x83].[\x01-\x0c][\x01-\x1f].{3}\x00", "a dBase file: export it as CSV"),
    (rb"Obj\x01", "an Avro file: export it as CSV"),
    (rb"(?s).{257}ustar[ \x00]", "a tar archive: unpack it first"),
    (rb"RD[AX][23]|X\n\x00\x00", "an R data file: save the table with write.csv in R"),
    (rb"\x89HDF|MATLAB 5", "an HDF5 or MATLAB file: save the table as CSV"),
    (rb"\x93NUMPY|\x80[\x02-\x05]", "a NumPy or pickle file: save the table with to_csv"),
)
_TEXTS: Final = (
    (r'\{\s*"|\[\s*[\[{"\d]', "JSON, not a table of rows: save it as CSV"),
    (
        r"<(?:!doctype|html|table|\?xml|meta)\b",
        "a web page or XML, not a table of rows: save it as CSV",
    ),
    (r"@relation\b", "ARFF, not a table of rows: save it as CSV"),
    (
        r"[-+]?[\d.]+(?: \d+:[-+.\de]+)+ *$",
        "in LIBSVM's format, not a table of rows: save it as CSV",
    ),
    (
        r"(?:(?:--|/\*).*\s+)*(?:create\s+(?:table|database)|insert\s+into|drop\s+table|begin\s+trans)\b",
        "a SQL script, not a table of rows: export the table as CSV",
    ),
    (r"version https://git-lfs", "a Git LFS pointer, not the file: fetch it with git lfs pull"),
)


def reject_binary_format(start: bytes, file: str) -> None:
    """Reject a file whose leading bytes identify an unsupported binary format.

    Raises:
        TableError: If they do. The message names the format.
    """
    for pattern, description in _BINARY:
        if re.match(pattern, start):
            raise TableError(f"{file} is {description}")


def reject_text_format(text: str, file: str) -> None:
    """Reject text in a non-tabular format, such as XML or SQL.

    Raises:
        TableError: If the text is in such a format. The message names it.
    """
    for pattern, description in _TEXTS:
        if re.match(rf"\s*(?:{pattern})", text, re.IGNORECASE | re.MULTILINE):
            raise TableError(f"{file} is {description}")
