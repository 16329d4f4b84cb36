#include "snapshot.h"

#include "block_io.h"

static size_t cell_size(const snapshot *s, size_t input) { return 1u + s->columns[input].is_wide; }

/* Returns the bytes of a row's label and exposure. */
static size_t label_size(const snapshot *s) {
    return (1u + (s->setup->schema.link.exposure != NULL)) * sizeof *s->labels;
}

static uint64_t column_offset(const snapshot *s, size_t input) {
    uint64_t row_size = label_size(s);
    for (size_t i = 0; i < input; i++) row_size += cell_size(s, i);
    return row_size * s->rows;
}

uint64_t snapshot_size(const snapshot *s) { return column_offset(s, s->setup->schema.count); }

static snapshot *new_snapshot(const tree_setup *setup, row_summary summary) {
    snapshot *s = allocate(1, sizeof *s, "the binned rows");
    s->setup = setup, s->summary = summary;
    s->training_rows = summary.by_role[TRAINING_ROW].rows;
    s->rows = s->training_rows + summary.by_role[HELD_OUT_ROW].rows;
    s->labels = allocate(s->rows, label_size(s), "the binned rows");
    if (setup->schema.link.exposure != NULL) s->exposures = s->labels + s->rows;
    s->columns = allocate(setup->schema.count, sizeof *s->columns, "the binned rows");
    for (size_t i = 0; i < setup->schema.count; i++) {
        s->columns[i].is_wide = count_input_cells(setup, i) > UINT8_MAX + 1;
    }
    return s;
}

snapshot *take_snapshot(const tree_setup *setup, table *data) {
    row_binner *b = open_binner(setup, data);
    snapshot *s = new_snapshot(setup, b->summary);
    for (size_t i = 0; i < setup->schema.count; i++) {
        s->columns[i].cells = allocate(s->rows, cell_size(s, i), "the binned rows");
    }
    size_t next[] = {[TRAINING_ROW] = 0, [HELD_OUT_ROW] = s->training_rows};
    static size_t from[BLOCK_ROWS], to[BLOCK_ROWS];
    while (next_binned_block(b)) {
        size_t count = 0;
        for (size_t row = 0; row < data->rows; row++) {
            if (b->block_roles[row] > HELD_OUT_ROW) continue;
            from[count] = row, to[count++] = next[b->block_roles[row]]++;
        }
        for (size_t n = 0; n < count; n++) s->labels[to[n]] = b->labels[from[n]];
        for (size_t n = 0; s->exposures != NULL && n < count; n++) {
            s->exposures[to[n]] = b->exposures[from[n]];
        }
        for (size_t i = 0; i < setup->schema.count; i++) {
            binned_column c = s->columns[i];
            bin_input(b, i);
            for (size_t n = 0; n < count; n++) {
                if (c.is_wide) ((uint16_t *)c.cells)[to[n]] = b->cells[from[n]];
                else ((uint8_t *)c.cells)[to[n]] = (uint8_t)b->cells[from[n]];
            }
        }
    }
    return s;
}

static void read_part(const snapshot *s, uint64_t offset, void *bytes, size_t size) {
    if (fseek(s->file, s->start + (long)offset, SEEK_SET) != 0 ||
        !read_bytes(s->file, bytes, size)) {
        fail(EXIT_RESOURCES, "cannot read the binned rows in " KEEP_DIR);
    }
}

snapshot *open_snapshot(const tree_setup *setup, row_summary summary, FILE *file) {
    snapshot *s = new_snapshot(setup, summary);
    s->file = file, s->start = ftell(file);
    read_part(s, 0, s->labels, s->rows * label_size(s));
    return s;
}

bool write_snapshot(const snapshot *s, FILE *file) {
    bool is_written = write_bytes(file, s->labels, s->rows * label_size(s));
    for (size_t i = 0; is_written && i < s->setup->schema.count; i++) {
        is_written = write_bytes(file, s->columns[i].cells, s->rows * cell_size(s, i));
    }
    return is_written;
}

binned_column get_column(snapshot *s, size_t input) {
    binned_column *c = &s->columns[input];
    if (c->cells == NULL) {
        c->cells = reallocate(NULL, s->rows, cell_size(s, input), "the binned rows");
        read_part(s, column_offset(s, input), c->cells, s->rows * cell_size(s, input));
    }
    return *c;
}
