#include "binning.h"

#include <math.h>
#include <string.h>

#include "../../guest/data/dataset.h"
#include "../../guest/tables/column_matching.h"

/* Fills `exposures`, and marks each row without a positive exposure to be skipped. */
static void read_block_exposures(row_binner *b) {
    const table_schema *schema = &b->setup->schema;
    table_column *source = b->inputs[schema->link.exposure - schema->inputs].source;
    const double *values = source == NULL ? NULL : column_values(b->table, source);
    for (size_t row = 0; row < b->table->rows; row++) {
        float exposure = b->exposures[row] = values == NULL ? NAN : (float)values[row];
        if (!(exposure > 0 && isfinite(exposure))) b->labels[row] = NAN;
    }
}

/* Fills `labels`, with a value that is not finite for a row to skip. */
static void read_block_labels(row_binner *b) {
    const table *data = b->table;
    const npy *y = &data->labels.source.array;
    for (size_t row = 0; row < data->rows; row++) {
        if (b->classes == NULL) {
            b->labels[row] = (float)npy_real(y, row);
            continue;
        }
        int32_t index = b->classes[class_of_row(y, row, &data->schema.output)];
        b->labels[row] = index < 0 ? NAN : (float)index;
    }
    if (b->setup->schema.link.exposure != NULL) read_block_exposures(b);
}

static void assign_roles(row_binner *b) {
    table *data = b->table;
    while (data->subjects.source.stream != NULL && read_block(data)) continue; /* counts people */
    tally all = {.people = data->person_count, .rows = (uint32_t)data->row_count};
    if (data->subjects.source.stream == NULL) all.people = all.rows;
    holdout_selector selector =
        start_holdout(all, b->setup->has_holdout, b->setup->holdout, data->schema.series.span);
    b->roles = allocate(data->row_count, 1, "the rows");
    rewind_table(data);
    for (size_t at = 0; read_block(data);) {
        read_block_labels(b);
        for (size_t row = 0; row < data->rows; row++, at++) {
            if (is_held_out(&selector, data->people[row])) b->roles[at] = HELD_OUT_ROW;
            if (is_holdout_gap(&selector.walk, at)) b->roles[at] = GAP_ROW;
            bool is_negative = b->setup->schema.link.is_present && b->labels[row] < 0;
            if (is_negative || !isfinite(b->labels[row])) b->roles[at] = SKIPPED_ROW;
            b->negative_labels += is_negative;
            count_row(&b->summary.by_role[b->roles[at]], data->people[row]);
        }
    }
    rewind_table(data);
}

row_binner *open_binner(const tree_setup *setup, table *data) {
    const table_schema *local = &data->schema, *expected = &setup->schema;
    reconcile_table(&data->schema, expected);
    const char *path = dataset_path(data->name, "table.json");
    row_binner *b = allocate(1, sizeof *b, "the rows");
    b->setup = setup, b->table = data;
    b->summary.fingerprint = data->fingerprint, b->summary.table_rows = (uint32_t)data->row_count;
    check_label(local, &expected->output, path);
    if (local->output.is_categorical) {
        b->classes = match_categories(&local->output, &expected->output);
    }
    b->inputs = allocate(expected->count, sizeof *b->inputs, "the model's columns");
    for (size_t i = 0; i < expected->count; i++) {
        const column *match = match_input(local, &expected->inputs[i], path);
        if (match == NULL) continue;
        b->inputs[i].source = &data->columns[match - local->inputs];
        if (!match->is_categorical) continue;
        b->inputs[i].category_count = match->words.count;
        b->inputs[i].categories = match_categories(match, &expected->inputs[i]);
    }
    assign_roles(b);
    return b;
}

bool next_binned_block(row_binner *b) {
    b->block_roles = b->roles + b->table->rows_read;
    if (!read_block(b->table)) return false;
    read_block_labels(b);
    return true;
}

void bin_input(row_binner *b, size_t input) {
    const binned_input *in = &b->inputs[input];
    const edge_list edges = b->setup->edges[input];
    memset(b->cells, 0, sizeof b->cells);
    if (in->source == NULL) return;
    const double *values = column_values(b->table, in->source);
    for (size_t row = 0, rows = b->table->rows; row < rows; row++) {
        if (isnan(values[row])) continue;
        b->cells[row] = in->categories != NULL
                            ? (uint16_t)(1 + map_category(in->categories, in->category_count, values[row]))
                            : (uint16_t)(1 + count_edges_up_to(&edges, (float)values[row]));
    }
}
