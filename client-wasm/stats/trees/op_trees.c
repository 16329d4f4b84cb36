#include "op_trees.h"

#include "../../guest/update/update.h"
#include "../result.h"
#include "block_io.h"
#include "objective.h"
#include "tree.h"

enum { MAX_VALUES = 4000000, LOSS_DIGITS = 6 };

enum header {
    FINGERPRINT,
    LOCATOR,
    ROW_COUNTS, /* by role, without the gap */
    LOSSES = ROW_COUNTS + GAP_ROW, /* of the training rows, then of the held-out rows */
    NEGATIVE_LABELS = LOSSES + 2 * LOSS_DIGITS, /* only in counts */
    HEADER_SIZE = 20,
};

/* Unsigned, so that sums wrap. */
typedef struct {
    uint32_t *values;
    size_t count;
} histograms;

static histograms new_histograms(double cells) {
    if (HEADER_SIZE + cells > MAX_VALUES) {
        fail(EXIT_BAD_INPUT,
             "query: the result would have %.0f values, and the limit is %d; use fewer nodes, "
             "columns or bins",
             HEADER_SIZE + cells, MAX_VALUES);
    }
    size_t count = HEADER_SIZE + (size_t)cells;
    return (histograms){allocate(count, sizeof(uint32_t), "the result"), count};
}

/* Too few held-out people are left out of the result, since a refusal would end the whole fit. */
static bool reports_held_out_rows(const row_summary *summary, const policy *p) {
    return summary->by_role[HELD_OUT_ROW].people >= p->min_subset;
}

/* Checks the smallest subset, and fills the header except for the losses. */
static void put_summary(histograms *out, const row_summary *summary, const policy *p,
                        const char *proplet_id) {
    /* Even an empty table is too small: it would only pad the number of devices in a sum. */
    if (p->min_subset > 1 && summary->by_role[TRAINING_ROW].people < p->min_subset) {
        refuse("fewer than %u people (min_subset) are in the training rows", p->min_subset);
    }
    out->values[FINGERPRINT] = summary->fingerprint;
    out->values[LOCATOR] = locator(proplet_id, summary->fingerprint);
    for (size_t role = 0; role < GAP_ROW; role++) {
        out->values[ROW_COUNTS + role] = summary->by_role[role].rows;
    }
    if (!reports_held_out_rows(summary, p)) out->values[ROW_COUNTS + HELD_OUT_ROW] = 0;
}

static histograms count_rows(const tree_query *q, const policy *p, const char *proplet_id) {
    tree_setup setup = parse_tree_setup(q->setup, false);
    const column *label = &setup.schema.output;
    check_schema_columns(p, &setup.schema, q->data);
    double cells = label->is_categorical ? label->words.count : setup.label_edges.count + 1;
    for (size_t i = 0; i < setup.schema.count; i++) cells += (double)count_input_cells(&setup, i);
    histograms out = new_histograms(cells);
    table *data = open_training_table(q->data);
    row_binner *b = open_binner(&setup, data);
    put_summary(&out, &b->summary, p, proplet_id);
    out.values[NEGATIVE_LABELS] = b->negative_labels;
    while (next_binned_block(b)) {
        uint32_t *counts = out.values + HEADER_SIZE;
        for (size_t i = 0; i < setup.schema.count; counts += count_input_cells(&setup, i++)) {
            bin_input(b, i);
            for (size_t row = 0; row < data->rows; row++) {
                counts[b->cells[row]] += b->block_roles[row] == TRAINING_ROW;
            }
        }
        for (size_t row = 0; row < data->rows; row++) {
            if (b->block_roles[row] != TRAINING_ROW) continue;
            float y = b->labels[row];
            counts[label->is_categorical ? (size_t)y : count_edges_up_to(&setup.label_edges, y)]++;
        }
    }
    return out;
}

static void put_losses(histograms *out, const objective *o, const policy *p) {
    const snapshot *s = o->fit->rows;
    size_t rows = reports_held_out_rows(&s->summary, p) ? s->rows : s->training_rows;
    for (size_t row = 0; row < rows; row++) {
        uint32_t *digits = out->values + LOSSES + (row < s->training_rows ? 0 : LOSS_DIGITS);
        uint64_t loss = row_loss(o, row);
        for (size_t i = 0; i < LOSS_DIGITS; i++) digits[i] += (uint8_t)(loss >> 8 * i);
    }
}

/* Returns the number of cells in the histograms of one node. */
static size_t count_node_cells(const tree_query *q, const tree_setup *setup) {
    size_t cells = 0;
    for (size_t i = 0; i < q->column_count; i++) {
        if (q->columns[i] >= setup->schema.count) {
            fail(EXIT_BAD_INPUT, "query: the schema has no input %zu", q->columns[i]);
        }
        cells += count_input_cells(setup, q->columns[i]);
    }
    return cells;
}

static inline void add_pair(gradient_pair *sum, gradient_pair pair) {
    sum->gradient += pair.gradient, sum->hessian += pair.hessian;
}

/* Adds rows to a node's histograms, in blocks whose gradients stay in the processor's cache. */
static void add_rows(gradient_pair *histogram, const tree_query *q, const objective *o,
                     size_t output, const uint32_t *rows, size_t count) {
    static gradient_pair pairs[BLOCK_ROWS];
    for (size_t size; count > 0; rows += size, count -= size) {
        size = count < BLOCK_ROWS ? count : BLOCK_ROWS;
        for (size_t n = 0; n < size; n++) pairs[n] = row_gradient(o, output, rows[n]);
        gradient_pair *sums = histogram;
        for (const size_t *input = q->columns; input < q->columns + q->column_count; input++) {
            binned_column c = get_column(o->fit->rows, *input);
            const uint8_t *narrow = c.cells;
            const uint16_t *wide = c.cells;
            if (c.is_wide) {
                for (size_t n = 0; n < size; n++) add_pair(&sums[wide[rows[n]]], pairs[n]);
            } else {
                for (size_t n = 0; n < size; n++) add_pair(&sums[narrow[rows[n]]], pairs[n]);
            }
            sums += count_input_cells(&o->fit->setup, *input);
        }
    }
}

/* Fills the histograms of the requested nodes of one output's growing tree. */
static void put_nodes(histograms *out, const tree_query *q, const objective *o, size_t output) {
    snapshot *s = o->fit->rows;
    size_t node_cells = count_node_cells(q, s->setup);
    tree t = parse_tree(q->growing.items[output], s->setup);
    const uint32_t *order = NULL;
    for (size_t i = 0; i < q->node_count; i++) {
        if (q->nodes[i].output != output) continue;
        if (q->nodes[i].node >= t.count || t.nodes[q->nodes[i].node].input != LEAF) {
            fail(EXIT_BAD_INPUT, "query: node %zu is not a leaf of its tree", q->nodes[i].node);
        }
        if (order == NULL) order = partition_rows(&t, s, s->training_rows);
        const tree_node *leaf = &t.nodes[q->nodes[i].node];
        add_rows((gradient_pair *)(out->values + HEADER_SIZE) + i * node_cells, q, o, output,
                 order + leaf->first, leaf->end - leaf->first);
    }
    free_tree(&t);
}

static histograms sum_gradients(const tree_query *q, const policy *p, const char *proplet_id) {
    fit_state *fit = advance_fit(q, p, open_training_table(q->data));
    if (q->growing.count > fit->setup.outputs) {
        fail(EXIT_BAD_INPUT, "query: growing has more trees than the model has outputs");
    }
    for (size_t i = 0; i < q->node_count; i++) {
        if (q->nodes[i].output < q->growing.count) continue;
        fail(EXIT_BAD_INPUT, "query: growing has no tree for output %zu", q->nodes[i].output);
    }
    histograms out =
        new_histograms(2.0 * (double)q->node_count * (double)count_node_cells(q, &fit->setup));
    put_summary(&out, &fit->rows->summary, p, proplet_id);
    objective o = open_objective(fit);
    if (q->wants_loss) put_losses(&out, &o, p);
    for (size_t output = 0; output < q->growing.count; output++) put_nodes(&out, q, &o, output);
    return out;
}

void run_trees(const tree_query *q, const policy *p, const char *proplet_id) {
    static const char path[] = OUT_DIR "/result";
    check_trees(p);
    histograms out = (q->wants_gradients ? sum_gradients : count_rows)(q, p, proplet_id);
    FILE *file = open_output(path);
    write_bytes(file, out.values, out.count * sizeof *out.values);
    close_output(file, path); /* reports a failed write */
}
