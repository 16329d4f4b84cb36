#include "intercepts.h"

#include <math.h>
#include <string.h>

enum { MAX_PASSES = 100 };

static const double tolerance = 1e-10;

void add_response(intercept *a, const design *d, double predictor, double successes,
                  double trials) {
    if (a->origin == NULL) {
        a->origin = memcpy(allocate(d->p, sizeof *d->x, "the model"), d->x, d->p * sizeof *d->x);
        a->weighted_sums = allocate(d->p, sizeof *d->x, "the model");
        a->min_predictor = a->max_predictor = predictor;
    }
    a->min_predictor = fmin(a->min_predictor, predictor);
    a->max_predictor = fmax(a->max_predictor, predictor);
    a->predictor_sum += trials * predictor;
    a->successes += successes;
    a->failures += trials - successes;
    a->trials += trials;
}

void add_residual(intercept *a, const design *d, double residual, double weight) {
    a->residual += residual;
    a->weight += weight;
    for (size_t i = 0; i < d->p; i++) a->weighted_sums[i] += weight * (d->x[i] - a->origin[i]);
}

/* At the solution, the fitted values average to the mean response, which bounds it. */
static void start_search(intercept *a, enum family family) {
    a->is_infinite =
        family != GAUSSIAN && (a->successes == 0 || (family == BINOMIAL && a->failures == 0));
    a->is_found = a->origin == NULL || a->is_infinite;
    if (a->is_found) return;
    double mean = a->successes / (family == BINOMIAL ? a->failures : a->trials);
    double link = family == GAUSSIAN ? mean : log(mean);
    a->low = link - a->max_predictor;
    a->high = link - a->min_predictor;
    a->value = link - a->predictor_sum / a->trials;
    a->last_step = INFINITY;
}

/* Takes Newton's step, or bisects if that leaves the bounds or converges slowly. */
static void continue_search(intercept *a, const design *d) {
    double step = a->residual == 0 ? 0 : a->residual / a->weight;
    if (d->scan->query->family == POISSON) step = log1p(step); /* This step is exact. */
    double precision = tolerance * (1 + fabs(a->value));
    if (fabs(step) <= precision || a->high - a->low <= precision) {
        a->value += fabs(step) <= precision ? step : 0;
        a->is_found = true;
        return;
    }
    if (a->passes == MAX_PASSES) {
        a->value = NAN;
        a->is_found = true;
        return;
    }
    *(a->residual > 0 ? &a->low : &a->high) = a->value;
    double next = a->value + step;
    if (!(next >= a->low && next <= a->high && fabs(step) <= a->last_step / 2)) {
        next = (a->low + a->high) / 2;
    }
    a->last_step = fabs(next - a->value);
    a->value = next;
    a->residual = a->weight = 0;
    memset(a->weighted_sums, 0, d->p * sizeof *a->weighted_sums);
}

void finish_intercept_pass(intercept *a, const design *d) {
    if (a->is_found) return;
    if (a->passes++ == 0) start_search(a, d->scan->query->family);
    else continue_search(a, d);
}

void center_row(const intercept *a, design *d) {
    for (size_t i = 0; i < d->p; i++) {
        d->x[i] -= a->origin[i];
        if (a->weight > 0) d->x[i] -= a->weighted_sums[i] / a->weight;
    }
}
