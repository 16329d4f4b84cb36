/* Reads the rows that training uses, one block at a time, and assigns their values to cells. */
#ifndef ROOST_STATS_BINNING_H
#define ROOST_STATS_BINNING_H

#include "../held_out.h"
#include "tree_setup.h"

/* A gap row separates the training rows of a series from its held-out rows. */
enum row_role { TRAINING_ROW, HELD_OUT_ROW, SKIPPED_ROW, GAP_ROW, ROW_ROLES };

typedef struct {
    uint32_t fingerprint, table_rows;
    tally by_role[ROW_ROLES];
} row_summary;

typedef struct {
    table_column *source; /* NULL if the table's column is empty */
    int32_t *categories; /* the model's index of each local category, or -1 */
    size_t category_count;
} binned_input;

typedef struct {
    const tree_setup *setup;
    table *table;
    binned_input *inputs;
    int32_t *classes; /* like `categories`; NULL for a numeric label */
    row_summary summary;
    uint32_t negative_labels; /* the rows that a log link cannot fit */
    uint8_t *roles; /* of all the table's rows */
    /* In the current block: */
    const uint8_t *block_roles;
    float labels[BLOCK_ROWS]; /* a number or the index of a class */
    float exposures[BLOCK_ROWS]; /* only with an exposure column */
    uint16_t cells[BLOCK_ROWS]; /* of the latest input passed to bin_input() */
} row_binner;

/* Matches the table to the model as training does, and determines each row's role. */
row_binner *open_binner(const tree_setup *setup, table *data);

/* Reads the next block's labels and exposures. Returns false at the end of the table. */
bool next_binned_block(row_binner *b);

void bin_input(row_binner *b, size_t input);

#endif
