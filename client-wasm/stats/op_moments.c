/* The operations `moments` and `products`: sums of terms, and of pairs of terms. */
#include <math.h>

#include "comparison.h"
#include "operations.h"

/* Counts the cells of each term in the current block. `cells` is (groups, terms). */
static void count_cells_of_terms(const scan *s, term_cells *cells) {
    const query *q = s->query;
    for (size_t i = 0; i < q->term_count; i++) {
        if (!needs_term_cells(s->policy, q->terms[i])) continue;
        FOR_EACH_ROW(row, s) {
            if (isnan(q->terms[i]->products[row])) continue;
            count_term_cells(&cells[(size_t)s->groups[row] * q->term_count + i], q->terms[i], row,
                             s->table->people[row]);
        }
    }
}

typedef struct {
    tally present;
    running_moments moments;
} term_sums;

/* Without groups, a block's sums for one term stay in registers, which is twice as fast. */
static void add_ungrouped_block(const scan *s, const term *t, term_sums *sums) {
    running_moments m = sums->moments;
    tally present = sums->present;
    const uint32_t *people = s->table->people;
    double sum = 0, squares = 0;
    FOR_EACH_ROW(row, s) {
        if (isnan(t->products[row])) continue;
        double value = term_value(t, row);
        if (present.rows == 0) m.origin = value;
        double distance = value - m.origin - m.mean;
        count_row(&present, people[row]);
        sum += distance;
        squares += distance * distance;
    }
    add_distances(&m, present.rows - sums->present.rows, sum, squares);
    *sums = (term_sums){present, m};
}

static void add_grouped_block(const scan *s, term_sums *sums) {
    const query *q = s->query;
    FOR_EACH_ROW(row, s) {
        term_sums *group = sums + (size_t)s->groups[row] * q->term_count;
        for (size_t i = 0; i < q->term_count; i++) {
            if (isnan(q->terms[i]->products[row])) continue;
            count_row(&group[i].present, s->table->people[row]);
            add_value(&group[i].moments, term_value(q->terms[i], row));
        }
    }
}

static void add_contributions(const scan *s, dominance *contributions) {
    const query *q = s->query;
    FOR_EACH_ROW(row, s) {
        dominance *group = contributions + (size_t)s->groups[row] * q->term_count;
        for (size_t i = 0; i < q->term_count; i++) {
            if (isnan(q->terms[i]->products[row])) continue;
            add_contribution(&group[i], s->table->people[row], term_value(q->terms[i], row));
        }
    }
}

/* Whether one of this device's people dominates the published moments of a term (STAT-078). */
static bool is_dominated(const scan *s, const dominance *d, size_t at) {
    running_moments all = d->all;
    if (s->query->devices.count == 0) {
        const double *pooled = s->query->pooled_moments + 3 * at;
        all = (running_moments){pooled[0], pooled[1], 0, pooled[0] * pooled[2] * pooled[2]};
    }
    return all.spread > 0 && has_dominant_person(s->policy, d, all);
}

double moments_size(const query *q) {
    if (q->tests_dominance) return (double)q->term_count;
    if (q->pooled != NULL) return (double)q->term_count * MAGNITUDE_FLAGS;
    return (double)q->term_count * (q->is_private ? 2 : TALLY_SIZE + 2 * WIDE_SIZE);
}

void run_moments(scan *s, result *out) {
    const query *q = s->query;
    size_t terms = q->term_count, count = q->group_count * terms;
    term_sums *sums = allocate(count, sizeof *sums, "the moments");
    term_cells *cells = allocate(count, sizeof *cells, "the moments");
    dominance *contributions =
        q->tests_dominance ? allocate(count, sizeof *contributions, "the moments") : NULL;
    while (next_block(s)) {
        evaluate_terms(s, q->terms, terms, q->wants_complete_rows, NULL);
        count_cells_of_terms(s, cells);
        if (q->tests_dominance) add_contributions(s, contributions);
        if (q->group_count > 1) add_grouped_block(s, sums);
        else for (size_t i = 0; i < terms; i++) add_ungrouped_block(s, q->terms[i], &sums[i]);
    }
    for (size_t at = 0; at < count; at++) {
        const term *t = q->terms[at % terms];
        running_moments m = sums[at].moments;
        check_subset(s->policy, sums[at].present, "the rows with a value of ", term_name(t));
        check_term_cells(s->policy, &cells[at], t);
        if (q->tests_dominance) {
            put_number(out, is_dominated(s, &contributions[at], at));
            continue;
        }
        if (q->pooled != NULL) {
            put_magnitude_flags(out, sums[at].present, m, q->pooled[at]);
            continue;
        }
        put_tally(out, sums[at].present);
        if (q->is_private) put_number(out, m.count * (m.origin + m.mean));
        else put_moments(out, m);
    }
}

enum { PAIR_SUMS = 5 };

typedef struct {
    tally present;
    double sums[PAIR_SUMS]; /* of x, y, x^2, y^2 and xy */
} pair_sums;

static size_t count_pairs(const query *q) { return q->term_count * (q->term_count - 1) / 2; }

double products_size(const query *q) {
    return (double)count_pairs(q) * (TALLY_SIZE + PAIR_SUMS * REAL_SIZE);
}

static void add_pairs(pair_sums *pair, const double *values, size_t count, uint32_t person) {
    for (size_t i = 0; i < count; i++) {
        for (size_t k = i + 1; k < count; k++, pair++) {
            double x = values[i], y = values[k];
            if (isnan(x) || isnan(y)) continue;
            count_row(&pair->present, person);
            pair->sums[0] += x, pair->sums[1] += y;
            pair->sums[2] += x * x, pair->sums[3] += y * y, pair->sums[4] += x * y;
        }
    }
}

void run_products(scan *s, result *out) {
    const query *q = s->query;
    size_t terms = q->term_count, pairs = count_pairs(q);
    pair_sums *sums = allocate(q->group_count * pairs, sizeof *sums, "the products");
    term_cells *cells = allocate(q->group_count * terms, sizeof *cells, "the products");
    while (next_block(s)) {
        evaluate_terms(s, q->terms, terms, false, NULL);
        count_cells_of_terms(s, cells);
        FOR_EACH_ROW(row, s) {
            double values[MAX_TERMS];
            for (size_t i = 0; i < terms; i++) values[i] = term_value(q->terms[i], row);
            add_pairs(sums + (size_t)s->groups[row] * pairs, values, terms, s->table->people[row]);
        }
    }
    for (size_t at = 0; at < q->group_count * terms; at++) {
        check_term_cells(s->policy, &cells[at], q->terms[at % terms]);
    }
    for (size_t at = 0; at < q->group_count * pairs; at++) {
        check_subset(s->policy, sums[at].present, "the rows with both values of a pair", "");
        put_tally(out, sums[at].present);
        put_reals(out, sums[at].sums, PAIR_SUMS);
    }
}
