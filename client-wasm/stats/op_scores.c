/* The operation `scores`: a table classifier's predicted probabilities, counted in bins. */
#include <float.h>
#include <math.h>

#include "../guest/data/holdout.h"
#include "operations.h"
#include "table_model.h"

enum { ERROR_SUMS = 2 };

typedef struct {
    tally all;
    uint32_t positive_rows;
    double score_sum;
} score_bin;

typedef struct {
    tally used, by_label[2];
    double errors[ERROR_SUMS]; /* squared error and log loss */
    score_bin *bins;
} group_scores;

/* Replays the training guest's choice of held-out people, among those with a known class. */
typedef struct {
    enum row_set rows;
    holdout_walk walk;
    size_t next;
    tally seen;
    bool is_selected; /* the current person */
} row_selector;

static row_selector new_selector(const query *q, table *data, table_model *m) {
    tally labeled = {0};
    while (q->rows == HELD_OUT && read_block(data)) {
        find_classes(m, data);
        for (size_t row = 0; row < data->rows; row++) {
            if (has_known_class(m, row)) count_row(&labeled, data->people[row]);
        }
    }
    rewind_table(data);
    double share = q->has_holdout ? q->holdout : DEFAULT_HOLDOUT;
    if (q->rows == HELD_OUT && !q->has_holdout && labeled.rows < DEFAULT_HOLDOUT_FROM) share = 0;
    row_selector selector = {.rows = q->rows, .walk = {.count = labeled.people, .share = share}};
    selector.next = next_held_out(&selector.walk);
    return selector;
}

/* Call this for every row with a known class, in order. */
static bool selects(row_selector *s, const table_model *m, size_t row, uint32_t person) {
    if (s->rows == ALL_ROWS) return true;
    bool is_new_person = s->seen.last_person != person;
    count_row(&s->seen, person);
    if (!is_new_person) return s->is_selected;
    if (s->rows == HELD_OUT_PRIVATE) {
        const float *features = m->features + row * m->width;
        return s->is_selected =
                   is_held_out_by_hash(features, m->width * sizeof *features, s->walk.share);
    }
    s->is_selected = s->seen.people - 1 == s->next;
    if (s->is_selected) s->next = next_held_out(&s->walk);
    return s->is_selected;
}

static void add_score(group_scores *g, size_t bins, uint32_t person, bool is_positive,
                      probability p) {
    size_t at = (size_t)(p.positive * (double)bins);
    score_bin *bin = &g->bins[at < bins ? at : bins - 1];
    count_row(&bin->all, person);
    bin->positive_rows += is_positive;
    bin->score_sum += p.positive;
    count_row(&g->used, person);
    count_row(&g->by_label[is_positive], person);
    double error = is_positive ? p.negative : p.positive;
    g->errors[0] += error * error;
    g->errors[1] -= log(fmax(is_positive ? p.positive : p.negative, DBL_EPSILON));
}

/* check_query() accepts this operation only if the owner exempted its bins from min_cell. */
static void put_group(const policy *p, const group_scores *g, size_t bins, result *out) {
    check_subset(p, g->used, "the scored rows", "");
    check_cell(p, g->by_label[0], "the negative class", "");
    check_cell(p, g->by_label[1], "the positive class", "");
    put_tally(out, g->used);
    put_reals(out, g->errors, ERROR_SUMS);
    for (const score_bin *bin = g->bins; bin < g->bins + bins; bin++) {
        put_tally(out, bin->all);
        put_number(out, bin->positive_rows);
        put_number(out, bin->all.rows - bin->positive_rows);
        put_real(out, bin->score_sum);
    }
}

double scores_size(const query *q) {
    double bin_size = TALLY_SIZE + 2 + REAL_SIZE;
    return TALLY_SIZE + ERROR_SUMS * REAL_SIZE + (double)q->score_bins * bin_size;
}

void run_scores(scan *s, result *out) {
    const query *q = s->query;
    table *data = s->table;
    table_model *m = open_table_model(IN_DIR "/model", q->positive, s->policy, data);
    row_selector selector = new_selector(q, data, m);
    group_scores *groups = allocate(q->group_count, sizeof *groups, "the scores");
    for (size_t g = 0; g < q->group_count; g++) {
        groups[g].bins = allocate(q->score_bins, sizeof(score_bin), "the scores");
    }
    while (next_block(s)) {
        find_classes(m, data);
        encode_features(m, data);
        for (size_t row = 0; row < data->rows; row++) {
            bool is_known = has_known_class(m, row);
            if (m->classes[row] == NO_CELL) continue;
            if (is_known && !selects(&selector, m, row, data->people[row])) continue;
            if (s->groups[row] == NO_CELL || m->is_incomplete[row]) continue;
            bool is_defined = is_known && !m->is_unknown[row];
            probability p = is_defined ? predict_row(m, row) : (probability){NAN, NAN};
            if (isnan(p.positive)) {
                count_undefined(s, row);
                continue;
            }
            add_score(&groups[s->groups[row]], q->score_bins, data->people[row],
                      (size_t)m->classes[row] == m->positive, p);
        }
    }
    for (size_t g = 0; g < q->group_count; g++) put_group(s->policy, &groups[g], q->score_bins, out);
}
