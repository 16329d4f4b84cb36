/* A fit's binned copy of the table, by column. The training rows precede the held-out rows. */
#ifndef ROOST_STATS_SNAPSHOT_H
#define ROOST_STATS_SNAPSHOT_H

#include "binning.h"

typedef struct {
    void *cells; /* NULL until it is needed */
    bool is_wide; /* whether a cell takes two bytes instead of one */
} binned_column;

typedef struct {
    const tree_setup *setup;
    row_summary summary;
    size_t rows, training_rows;
    float *labels;
    float *exposures; /* they follow the labels in the same array; NULL without an exposure column */
    binned_column *columns;
    FILE *file; /* holds the columns that are not in memory */
    long start; /* the position of the labels in `file`; the columns follow */
} snapshot;

snapshot *take_snapshot(const tree_setup *setup, table *data);

/* Opens what write_snapshot() wrote, from the current position of `file`. */
snapshot *open_snapshot(const tree_setup *setup, row_summary summary, FILE *file);

/* Writes the labels and the columns of a new snapshot. Returns false on an error. */
bool write_snapshot(const snapshot *s, FILE *file);

/* Returns the number of bytes that write_snapshot() writes. */
uint64_t snapshot_size(const snapshot *s);

binned_column get_column(snapshot *s, size_t input);

#endif
