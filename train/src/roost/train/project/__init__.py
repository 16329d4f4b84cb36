"""A script's own source files: loading, snapshots, analysis and provenance."""
