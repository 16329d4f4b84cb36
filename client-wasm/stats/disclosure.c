#include "disclosure.h"

#include <math.h>

enum { PEOPLE_PER_TERM = 3, MAX_PREDICTOR_DEVIATION = 10, MIN_EFFECTIVE_PEOPLE = 3 };

/* The share of a sum of squared deviations that one person may account for. */
static const double max_share = 0.95;

static bool has_thresholds(const policy *p) { return p->min_subset > 1; }

void check_subset(const policy *p, tally t, const char *what, const char *name) {
    if (t.people == 0 || t.people >= p->min_subset) return;
    refuse("fewer than %u people (%s) are in %s%s", p->min_subset,
           p->min_subset == p->min_cell ? "min_cell" : "min_subset", what, name);
}

void check_cell(const policy *p, tally t, const char *what, const char *name) {
    if (t.people == 0 || t.people >= p->min_cell) return;
    refuse("fewer than %u people (min_cell) are in %s%s", p->min_cell, what, name);
}

void add_contribution(dominance *d, uint32_t person, double value) {
    if (person != d->person) {
        d->squares += d->size * d->size;
        d->size = 0, d->person = person, d->current = (running_moments){0};
    }
    if (d->all.count == 0 || value < d->low) d->low = value, d->extreme_people[0] = person;
    if (d->all.count == 0 || value > d->high) d->high = value, d->extreme_people[1] = person;
    add_value(&d->all, value);
    add_value(&d->current, value);
    d->size += fabs(value), d->total += fabs(value);
    for (size_t i = 0; i < 2; i++) {
        if (d->extreme_people[i] == person) d->extremes[i] = d->current;
    }
}

/* Tests Kish's effective size. Values whose squares underflow or overflow fail. */
static bool amounts_to(const dominance *d, double people) {
    double squares = d->squares + d->size * d->size;
    return d->total == 0 || (squares > 1e-200 && squares < 1e200 &&
                             d->total * d->total / squares >= people - 1e-9);
}

bool has_dominant_person(const policy *p, const dominance *d, running_moments all) {
    if (!has_thresholds(p) || d->all.count == 0) return false;
    for (const running_moments *m = d->extremes; m < d->extremes + 2; m++) {
        double distance = (m->origin - all.origin) + (m->mean - all.mean);
        double between = distance * distance * m->count * all.count / (all.count - m->count);
        if (!(m->spread + between <= max_share * all.spread)) return true;
    }
    return false;
}

void check_dominance(const policy *p, const dominance *d, const char *what, const char *name) {
    if (!has_thresholds(p)) return;
    if (!amounts_to(d, MIN_EFFECTIVE_PEOPLE) ||
        (d->low < d->high && has_dominant_person(p, d, d->all))) {
        refuse("one or two people dominate %s%s", what, name);
    }
}

void check_effective_size(const policy *p, const dominance *weights) {
    if (!has_thresholds(p) || amounts_to(weights, p->min_subset)) return;
    refuse("the weights amount to fewer than %u people", p->min_subset);
}

void count_derived_cells(derived_cells *cells, const derived_column *d, size_t row,
                         uint32_t person) {
    double value = d->column.values[row];
    if (isinf(value)) count_row(&cells->undefined, person);
    if (!isfinite(value)) return;
    if (d->op >= CUT) count_row(&cells->intervals[find_interval(d, d->args[0].values[row])], person);
    if (d->op == CUT) return;
    if (value != 0) count_row(&cells->nonzero, person);
    add_contribution(&cells->values, person, value);
    if (d->op == DIVIDE) add_contribution(&cells->reciprocals, person, 1 / d->args[1].values[row]);
}

void check_derived_cells(const policy *p, const derived_cells *cells, const derived_column *d) {
    const char *name = d->column.name;
    for (size_t i = 0; i < d->knot_count; i++) {
        check_subset(p, cells->intervals[i], "an interval of ", name);
    }
    check_subset(p, cells->undefined, "the rows outside the domain of ", name);
    check_cell(p, cells->nonzero, "the nonzero rows of ", name);
    check_dominance(p, &cells->reciprocals, "the reciprocal of the divisor in ", name);
    check_dominance(p, &cells->values, "the derived column ", name);
}

void count_term_cells(term_cells *cells, const term *t, size_t row, uint32_t person) {
    double value = t->products[row];
    if (t->is_derived) {
        if (cells->derived == NULL) cells->derived = allocate(1, sizeof(dominance), "a term");
        add_contribution(cells->derived, person, value);
    }
    /* A shift changes nothing that the sums of a plain column reveal, so it must not hide zeros. */
    double zero = is_plain(t) ? -t->factors[0].shift : 0;
    if (value != zero) count_row(&cells->nonzero, person);
    if (t->indicators != NULL) count_row(&cells->by_indicator[t->indicators[row] != 0], person);
    if (cells->has_more_values) return;
    for (size_t i = 0; i < 2; i++) {
        if (cells->by_value[i].rows > 0 && cells->values[i] != value) continue;
        cells->values[i] = value;
        count_row(&cells->by_value[i], person);
        return;
    }
    cells->has_more_values = true;
}

void check_term_cells(const policy *p, const term_cells *cells, const term *t) {
    const char *name = term_name(t);
    for (size_t i = 0; i < 2; i++) {
        check_cell(p, cells->by_indicator[i], "one side of a condition on ", name);
    }
    for (size_t i = 0; !cells->has_more_values && i < 2; i++) {
        check_cell(p, cells->by_value[i], "one of the two values of ", name);
    }
    check_cell(p, cells->nonzero, "the nonzero rows of a term with ", name);
    if (cells->derived != NULL) check_dominance(p, cells->derived, "a term with ", name);
}

void add_weight(weight_spread *s, uint32_t person, double predictor, double weight) {
    add_value(&s->predictor, predictor);
    if (person != s->person) {
        s->total += s->current;
        s->squares += s->current * s->current;
        s->current = 0;
        s->person = person;
    }
    s->current += weight;
}

/* A bound on the coefficients themselves would not help, because the query also sets the scales.
 * The comparisons are written so that NaN fails them. */
void check_weight_spread(const policy *p, const weight_spread *s) {
    if (!has_thresholds(p)) return;
    double max_variance = MAX_PREDICTOR_DEVIATION * MAX_PREDICTOR_DEVIATION;
    if (!(s->predictor.spread <= max_variance * s->predictor.count)) {
        refuse("the coefficients are too large: the linear predictor's standard deviation exceeds "
               "%d, as in a fit that diverges",
               MAX_PREDICTOR_DEVIATION);
    }
    double total = s->total + s->current, squares = s->squares + s->current * s->current;
    if (total != 0 && !(total * total / squares >= MIN_EFFECTIVE_PEOPLE - 1e-9)) {
        refuse("the coefficients put the model's weight on fewer than %d people",
               MIN_EFFECTIVE_PEOPLE);
    }
}

void check_model_size(const policy *p, tally used, size_t terms) {
    check_subset(p, used, "the model's complete rows", "");
    if (!has_thresholds(p) || used.people == 0 || used.people >= PEOPLE_PER_TERM * terms) return;
    refuse("a model with %zu terms needs %zu people on this device", terms, PEOPLE_PER_TERM * terms);
}
