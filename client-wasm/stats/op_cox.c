/* The operation `cox`: one Newton step of a proportional hazards model, with Efron's ties.
 *
 * The rows are not sorted by time, so it takes two passes. The first sums the risks of each
 * distinct time, which gives the baseline hazard. With that, the second knows each row's expected
 * number of events, its weight in the score and the information. No time stores a matrix. */
#include <math.h>
#include <stdlib.h>

#include "design.h"
#include "hash.h"
#include "operations.h"
#include "survival_rows.h"

enum { MAX_TIMES = 50000, BUCKETS = 1 << 16 };

/* The vectors of p numbers that a time stores. A query allocates only those that it needs. */
enum vector {
    RISK_SUMS, /* risk * x of the rows that leave, minus that of the rows that enter */
    EVENT_SUMS, /* risk * x of the rows with an event */
    HAZARD_MEANS, /* `hazard`, with each step multiplied by the risk set's mean x */
    DISCOUNT_MEANS, /* `tie_discount`, likewise */
    EVENT_MEANS, /* the risk set's mean x, averaged over the tied events */
    VECTORS,
};

/* The rows of one stratum at one time. A row's risk is its weight * exp(linear predictor). */
typedef struct time_point {
    struct time_point *next; /* in its bucket */
    double time;
    int32_t stratum;
    uint32_t events;
    double rows, risk; /* of the rows that leave, minus those of the rows that enter */
    double event_weight, event_risk;
    double hazard; /* the baseline hazard; cumulative after sum_hazards() */
    double tie_discount; /* the part of the hazard that does not apply to its own events */
    double sums[]; /* (vectors, p) */
} time_point;

typedef struct {
    tally used, events;
    double *origin; /* its first row; measuring x from it changes nothing but keeps exp() in range */
} stratum;

typedef struct {
    tally events, censored;
    double log_likelihood;
    double events_by_risk_set[2]; /* in risk sets below the smallest subset, and in the others */
    dominance time_weights;
} group_sums;

typedef struct {
    design *design;
    group_sums *groups;
    stratum *strata;
    int32_t strata_per_group, row_strata[BLOCK_ROWS];
    time_point **buckets, **points;
    size_t point_count;
} cox_model;

static double time_weight(const query *q, const time_point *t) {
    double time = t->time * (q->time_step > 0 ? q->time_step : 1) / q->time_scale;
    return q->time_power == 0 ? 1 : q->time_power == 1 ? time : time * time;
}

static time_point *find_point(cox_model *c, size_t row, double time) {
    const scan *s = c->design->scan;
    int32_t own = c->row_strata[row];
    size_t bucket = ((size_t)(hash_bytes(&time, sizeof time) >> 32) + (size_t)own) % BUCKETS;
    for (time_point *t = c->buckets[bucket]; t != NULL; t = t->next) {
        if (t->time == time && t->stratum == own) return t;
    }
    if (c->point_count == MAX_TIMES) {
        fail(EXIT_BAD_INPUT, "column %s has more than %d distinct times; round them with time_step",
             term_name(s->query->time), MAX_TIMES);
    }
    size_t numbers = (s->query->sandwich ? VECTORS : HAZARD_MEANS) * c->design->p;
    time_point *t = allocate(1, sizeof *t + numbers * sizeof(double), "the event times");
    t->next = c->buckets[bucket], t->time = time, t->stratum = own;
    return c->buckets[bucket] = c->points[c->point_count++] = t;
}

static model_sums *load_centered_row(cox_model *c, size_t row) {
    design *d = c->design;
    model_sums *m = load_row(d, row);
    stratum *own = &c->strata[c->row_strata[row]];
    if (own->origin == NULL) {
        own->origin = allocate(d->p, sizeof(double), "the model");
        for (size_t i = 0; i < d->p; i++) own->origin[i] = d->x[i];
    }
    for (size_t i = 0; i < d->p; i++) d->x[i] -= own->origin[i];
    return m;
}

static void add_risk(cox_model *c, size_t row) {
    design *d = c->design;
    const query *q = d->scan->query;
    double risk = prior_weight(q, row) * exp(linear_predictor(d, load_centered_row(c, row)));
    if (q->entry != NULL) {
        time_point *entry = find_point(c, row, written_time(q->entry, row));
        entry->rows--, entry->risk -= risk;
        for (size_t i = 0; i < d->p; i++) entry->sums[i] -= risk * d->x[i];
    }
    time_point *t = find_point(c, row, row_time(q, row));
    t->rows++, t->risk += risk;
    for (size_t i = 0; i < d->p; i++) t->sums[i] += risk * d->x[i];
    if (q->event->products[row] == 0) return;
    t->events++;
    t->event_weight += prior_weight(q, row);
    t->event_risk += risk;
    for (size_t i = 0; i < d->p; i++) t->sums[d->p + i] += risk * d->x[i];
}

/* Applies the events of one time, whose risk set has the sums `risk` and `sums`. The k-th of d tied
 * events sees that set without k / d of the events' share. */
static void apply_events(cox_model *c, time_point *t, double risk, const double *sums) {
    size_t p = c->design->p;
    const query *q = c->design->scan->query;
    int32_t group = t->stratum / c->strata_per_group;
    double weight = time_weight(q, t) * t->event_weight / t->events;
    double squares[3] = {0}; /* of weight * (k / d)^n / remaining^2, for n = 0, 1, 2 */
    for (uint32_t k = 0; k < t->events; k++) {
        double fraction = (double)k / t->events, remaining = 1 - fraction * t->event_risk / risk;
        double inverse_square = weight / (remaining * remaining);
        c->groups[group].log_likelihood -= weight * log(risk * remaining);
        t->hazard += weight / (risk * remaining);
        t->tie_discount += weight * fraction / (risk * remaining);
        squares[0] += inverse_square;
        squares[1] += inverse_square * fraction;
        squares[2] += inverse_square * fraction * fraction;
    }
    /* Subtracts the outer product of each event's mean x from the information. */
    double all[MAX_TERMS], tied[MAX_TERMS], *information = c->design->groups[group].information;
    for (size_t i = 0; i < p; i++) all[i] = sums[i] / risk, tied[i] = t->sums[p + i] / risk;
    for (size_t i = 0; i < p; i++) {
        double of_all = squares[0] * all[i] - squares[1] * tied[i];
        double of_tied = squares[2] * tied[i] - squares[1] * all[i];
        for (size_t k = i; k < p; k++) *information++ -= of_all * all[k] + of_tied * tied[k];
        if (!q->sandwich) continue;
        t->sums[HAZARD_MEANS * p + i] = of_all / risk;
        t->sums[DISCOUNT_MEANS * p + i] = -of_tied / risk;
        t->sums[EVENT_MEANS * p + i] =
            (t->hazard * sums[i] - t->tie_discount * t->sums[EVENT_SUMS * p + i]) / t->event_weight;
    }
}

static int by_stratum_and_time(const void *first, const void *second) {
    const time_point *a = *(time_point *const *)first, *b = *(time_point *const *)second;
    if (a->stratum != b->stratum) return a->stratum - b->stratum;
    return (a->time > b->time) - (a->time < b->time);
}

static void sum_hazards(cox_model *c) {
    const scan *s = c->design->scan;
    time_point **points = c->points;
    size_t p = c->design->p, count = c->point_count;
    double rows = 0, risk = 0, sums[MAX_TERMS] = {0};
    qsort(points, count, sizeof *points, by_stratum_and_time);
    for (size_t at = count; at-- > 0;) {
        time_point *t = points[at];
        bool is_empty = rows == 0 || points[at + 1]->stratum != t->stratum;
        rows = (is_empty ? 0 : rows) + t->rows;
        risk = (is_empty ? 0 : risk) + t->risk;
        for (size_t i = 0; i < p; i++) sums[i] = (is_empty ? 0 : sums[i]) + t->sums[i];
        if (t->events > 0) apply_events(c, t, risk, sums);
        group_sums *group = &c->groups[t->stratum / c->strata_per_group];
        group->events_by_risk_set[rows >= s->policy->min_subset] += t->events;
    }
    for (size_t at = 1; at < count; at++) {
        time_point *t = points[at], *before = points[at - 1];
        if (t->stratum != before->stratum) continue;
        t->hazard += before->hazard;
        for (size_t i = 0; s->query->sandwich && i < p; i++) {
            t->sums[HAZARD_MEANS * p + i] += before->sums[HAZARD_MEANS * p + i];
        }
    }
}

static void add_expected_events(cox_model *c, size_t row) {
    design *d = c->design;
    const query *q = d->scan->query;
    model_sums *m = load_centered_row(c, row);
    const time_point *t = find_point(c, row, row_time(q, row));
    const time_point *entry = q->entry ? find_point(c, row, written_time(q->entry, row)) : NULL;
    group_sums *group = &c->groups[d->scan->groups[row]];
    uint32_t person = d->scan->table->people[row];
    double event = q->event->products[row], eta = linear_predictor(d, m);
    double weight = prior_weight(q, row), risk = weight * exp(eta);
    double expected = risk * (t->hazard - (entry ? entry->hazard : 0) - event * t->tie_discount);
    double observed = event * weight * time_weight(q, t);
    add_row(d, m, row, observed - expected, expected);
    add_weight(&m->weights, person, eta, q->time_power ? fabs(expected) : expected);
    count_weighted_terms(d, m, row, weight);
    if (q->time_power) add_contribution(&group->time_weights, person, observed);
    count_row(event == 1 ? &group->events : &group->censored, person);
    count_row(&c->strata[t->stratum].used, person);
    if (event == 1) count_row(&c->strata[t->stratum].events, person);
    group->log_likelihood += observed * eta;
    if (!q->sandwich) return;
    double residuals[MAX_TERMS];
    for (size_t i = 0, p = d->p; i < p; i++) {
        double means = t->sums[HAZARD_MEANS * p + i] - event * t->sums[DISCOUNT_MEANS * p + i];
        if (entry != NULL) means -= entry->sums[HAZARD_MEANS * p + i];
        residuals[i] = (observed - expected) * d->x[i] - observed * t->sums[EVENT_MEANS * p + i] +
                       risk * means;
    }
    add_unit_score(d, m, row, 1, residuals);
}

static void run_pass(cox_model *c, void (*visit)(cox_model *c, size_t row)) {
    scan *s = c->design->scan;
    rewind_scan(s);
    while (next_block(s)) {
        evaluate_survival_rows(s, c->design->terms, c->design->term_count, c->row_strata);
        FOR_EACH_ROW(row, s) visit(c, row);
    }
}

static void check_group(const cox_model *c, size_t g) {
    const scan *s = c->design->scan;
    const group_sums *group = &c->groups[g];
    check_cell(s->policy, group->events, "the model's events", "");
    check_cell(s->policy, group->censored, "the model's censored rows", "");
    check_design(c->design, &c->design->groups[g]);
    const stratum *strata = c->strata + g * (size_t)c->strata_per_group;
    for (int32_t i = 0; i < c->strata_per_group; i++) {
        check_subset(s->policy, strata[i].used, "a stratum", "");
        check_cell(s->policy, strata[i].events, "the events of a stratum", "");
    }
    check_dominance(s->policy, &group->time_weights, "the event times", "");
    /* Late entries could leave one pair of rows as the only ones that are ever compared. */
    if (s->query->entry != NULL && group->events_by_risk_set[0] > group->events_by_risk_set[1]) {
        refuse("most events have fewer than %u rows at risk", s->policy->min_subset);
    }
}

double cox_size(const query *q) { return 2 * TALLY_SIZE + REAL_SIZE + newton_step_size(q); }

void run_cox(scan *s, result *out) {
    const query *q = s->query;
    size_t strata = (size_t)count_cells(&q->strata);
    cox_model c = {.design = open_design(s),
                   .groups = allocate(q->group_count, sizeof(group_sums), "the model"),
                   .strata = allocate(q->group_count * strata, sizeof(stratum), "the model"),
                   .strata_per_group = (int32_t)strata,
                   .buckets = allocate(BUCKETS, sizeof(time_point *), "the event times"),
                   .points = allocate(MAX_TIMES, sizeof(time_point *), "the event times")};
    run_pass(&c, add_risk);
    sum_hazards(&c);
    run_pass(&c, add_expected_events);
    for (size_t g = 0; g < q->group_count; g++) {
        model_sums *m = &c.design->groups[g];
        finish_unit(c.design, m);
        check_group(&c, g);
        put_tally(out, m->used);
        put_tally(out, c.groups[g].events);
        put_real(out, c.groups[g].log_likelihood);
        put_newton_step(c.design, m, out);
    }
}
