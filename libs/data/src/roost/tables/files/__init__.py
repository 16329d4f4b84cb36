"""File formats: text encodings, delimited and fixed-width text, workbooks, Parquet and JSON."""
