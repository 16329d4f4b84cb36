#include "design.h"

#include <string.h>

static size_t triangle(size_t p) { return p * (p + 1) / 2; }

design *open_design(scan *s) {
    const query *q = s->query;
    design *d = allocate(1, sizeof *d, "the model");
    d->scan = s;
    d->p = d->term_count = q->term_count;
    memcpy(d->terms, q->terms, d->p * sizeof *d->terms);
    term *others[] = {q->response, q->offset, q->failures, q->event, q->time, q->entry, q->weights};
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        if (others[i] != NULL) d->terms[d->term_count++] = others[i];
    }
    d->groups = allocate(q->group_count, sizeof *d->groups, "the model");
    for (size_t g = 0; g < q->group_count; g++) {
        d->groups[g] = (model_sums){
            .coefficients = q->coefficients + g * d->p,
            .cells = allocate(d->term_count, sizeof(term_cells), "the model"),
            .score = allocate(d->p, sizeof(double), "the model"),
            .information = allocate(triangle(d->p), sizeof(double), "the model"),
        };
        model_sums *m = &d->groups[g];
        if (q->weights != NULL || q->failures != NULL) {
            m->weighted_terms = allocate(d->term_count, sizeof(dominance), "the model");
        }
        if (!q->sandwich) continue;
        m->unit_score = allocate(d->p, sizeof(double), "the model");
        m->unit_scores = allocate(d->p, sizeof(dominance), "the model");
        m->meat = allocate(triangle(d->p), sizeof(double), "the model");
    }
    return d;
}

double newton_step_size(const query *q) {
    return (double)(q->term_count + triangle(q->term_count)) * REAL_SIZE;
}

model_sums *load_row(design *d, size_t row) {
    for (size_t i = 0; i < d->p; i++) d->x[i] = term_value(d->terms[i], row);
    return &d->groups[d->scan->groups[row]];
}

double linear_predictor(const design *d, const model_sums *m) {
    double sum = 0;
    for (size_t i = 0; i < d->p; i++) sum += d->x[i] * m->coefficients[i];
    return sum;
}

void add_row(design *d, model_sums *m, size_t row, double residual, double weight) {
    uint32_t person = d->scan->table->people[row];
    count_row(&m->used, person);
    for (size_t i = 0; d->scan->policy->min_subset > 1 && i < d->term_count; i++) {
        if (!needs_term_cells(d->scan->policy, d->terms[i])) continue;
        count_term_cells(&m->cells[i], d->terms[i], row, person);
    }
    const double *restrict x = d->x;
    double *restrict information = m->information;
    for (size_t i = 0, p = d->p; i < p; information += p - i, i++) {
        m->score[i] += residual * x[i];
        double weighted = weight * x[i];
        for (size_t k = i; k < p; k++) information[k - i] += weighted * x[k];
    }
}

void count_weighted_terms(const design *d, model_sums *m, size_t row, double weight) {
    if (m->weighted_terms == NULL) return;
    const query *q = d->scan->query;
    uint32_t person = d->scan->table->people[row];
    add_contribution(&m->prior_weights, person, weight);
    for (size_t i = 0; i < d->term_count; i++) {
        const term *t = d->terms[i];
        /* The weight already includes `weights` and the number of trials. */
        bool is_count = q->failures != NULL && (t == q->response || t == q->failures);
        double factor = t == q->weights ? 1 : is_count ? prior_weight(q, row) : weight;
        add_contribution(&m->weighted_terms[i], person, factor * t->products[row]);
    }
}

void finish_unit(const design *d, model_sums *m) {
    double *meat = m->meat, *score = m->unit_score;
    for (size_t i = 0; m->unit_person != 0 && i < d->p; i++) {
        add_contribution(&m->unit_scores[i], m->unit_person, score[i]);
        for (size_t k = i; k < d->p; k++) *meat++ += score[i] * score[k];
        score[i] = 0;
    }
}

void add_unit_score(const design *d, model_sums *m, size_t row, double factor,
                    const double *values) {
    uint32_t person = d->scan->table->people[row];
    if (d->scan->query->sandwich == BY_ROW || person != m->unit_person) finish_unit(d, m);
    m->unit_person = person;
    for (size_t i = 0; i < d->p; i++) m->unit_score[i] += factor * values[i];
}

void check_design(const design *d, const model_sums *m) {
    const policy *rules = d->scan->policy;
    check_model_size(rules, m->used, d->p + d->scan->query->has_own_intercept);
    for (size_t i = 0; i < d->term_count; i++) check_term_cells(rules, &m->cells[i], d->terms[i]);
    check_weight_spread(rules, &m->weights);
    check_effective_size(rules, &m->prior_weights);
    for (size_t i = 0; m->weighted_terms != NULL && i < d->term_count; i++) {
        check_dominance(rules, &m->weighted_terms[i], "the weighted sum of ", term_name(d->terms[i]));
    }
    for (size_t i = 0; m->unit_scores != NULL && i < d->p; i++) {
        check_dominance(rules, &m->unit_scores[i], "the robust variance of ", term_name(d->terms[i]));
    }
}

void put_newton_step(const design *d, const model_sums *m, result *out) {
    put_reals(out, m->score, d->p);
    put_reals(out, m->meat != NULL ? m->meat : m->information, triangle(d->p));
}
