/* One pass over the table: applies the filter, assigns the groups, and enforces their thresholds. */
#ifndef ROOST_STATS_SCAN_H
#define ROOST_STATS_SCAN_H

#include "held_out.h"

/* One term in the held-out rows of one group. */
typedef struct {
    const term *term;
    tally present;
    term_cells cells;
} held_out_term;

typedef struct {
    const query *query;
    const policy *policy;
    table *table;
    int32_t groups[BLOCK_ROWS]; /* each row's group in the current block, or NO_CELL to skip it */
    tally subset, outside, undefined;
    holdout_selector holdout;
    tally holdout_sides[2]; /* the subset's fitted and held-out people */
    int32_t held_out_groups[BLOCK_ROWS]; /* like `groups`, for the rows that a fit leaves out */
    held_out_term *held_out_terms; /* (groups, terms); NULL until a fit with a holdout has a block */
    size_t held_out_term_count;
    tally *group_sizes;
    derived_cells *derived; /* (groups, derived columns) */
    uint32_t rows_of_person; /* the current person's rows in the subset so far */
} scan;

scan *open_scan(const query *q, const policy *p, table *data);

/* Reads the next block and fills `groups`. At the end of the table, checks the thresholds and
 * returns false. */
bool next_block(scan *s);

/* Starts another pass. */
void rewind_scan(scan *s);

/* Counts a row that has a value outside its domain. Call it once per row, in ascending order. */
void count_undefined(scan *s, size_t row);

/* Evaluates the terms, and skips the block's rows in which one is undefined or, with
 * `needs_all`, missing. `is_valid`, unless NULL, is a further test of each remaining row.
 * A fit with a holdout must call it once per block, always with the same terms. */
void evaluate_terms(scan *s, term *const *terms, size_t count, bool needs_all,
                    bool (*is_valid)(const query *q, size_t row));

/* Loops over the rows of the current block that belong to a group. */
#define FOR_EACH_ROW(row, s)                                                                       \
    for (size_t row = 0, rows_ = (s)->table->rows; row < rows_; row++)                             \
        if ((s)->groups[row] != NO_CELL)

#endif
