/* The checks that depend on the data: thresholds on people, and on how far a model can single one
 * out. They refuse the whole query, and their messages never contain a count. */
#ifndef ROOST_STATS_DISCLOSURE_H
#define ROOST_STATS_DISCLOSURE_H

#include "policy.h"
#include "running_moments.h"

/* Counts rows and distinct people. A person's rows are contiguous, so one id of state suffices. */
typedef struct {
    uint32_t people, rows, last_person;
} tally;

static inline void count_row(tally *t, uint32_t person) {
    t->people += t->last_person != person;
    t->last_person = person;
    t->rows++;
}

/* Refuse if the tally is neither empty nor large enough. The message joins `what` and `name`. */
void check_subset(const policy *p, tally t, const char *what, const char *name);
void check_cell(const policy *p, tally t, const char *what, const char *name);

/* How much of the sums of some values, and of their squares, single people account for. */
typedef struct {
    running_moments all, current, extremes[2]; /* extremes: the people with `low` and `high` */
    double low, high;
    double size, total, squares; /* sums of magnitudes: the current person's, all, and squared */
    uint32_t person, extreme_people[2];
} dominance;

void add_contribution(dominance *d, uint32_t person, double value);
void check_dominance(const policy *p, const dominance *d, const char *what, const char *name);

/* Whether the owner has thresholds, and one person accounts for nearly all the variation of `all`,
 * which may include the rows of other devices. */
bool has_dominant_person(const policy *p, const dominance *d, running_moments all);

/* Refuses weights that amount to fewer people than the smallest subset. */
void check_effective_size(const policy *p, const dominance *weights);

/* One derived column in one group. Each is checked, so a later step cannot mask a spike. */
typedef struct {
    dominance values, reciprocals; /* reciprocals: of a divisor */
    tally nonzero, undefined, intervals[MAX_KNOTS];
} derived_cells;

void count_derived_cells(derived_cells *cells, const derived_column *d, size_t row, uint32_t person);
void check_derived_cells(const policy *p, const derived_cells *cells, const derived_column *d);

/* The cells that a term's sums reveal, although the query does not list them. */
typedef struct {
    tally nonzero, by_indicator[2], by_value[2];
    double values[2];
    bool has_more_values;
    dominance *derived; /* NULL unless the term is derived */
} term_cells;

static inline bool needs_term_cells(const policy *p, const term *t) {
    return (t->is_derived ? p->min_subset : p->min_cell) > 1;
}

void count_term_cells(term_cells *cells, const term *t, size_t row, uint32_t person);
void check_term_cells(const policy *p, const term_cells *cells, const term *t);

/* How a model's coefficients spread the weight over people. */
typedef struct {
    running_moments predictor;
    double total, squares; /* of the people's weights, without the current person */
    double current;
    uint32_t person;
} weight_spread;

void add_weight(weight_spread *s, uint32_t person, double predictor, double weight);
void check_weight_spread(const policy *p, const weight_spread *s);

/* Refuses a model with too many terms for the people whose rows it uses. */
void check_model_size(const policy *p, tally used, size_t terms);

#endif
