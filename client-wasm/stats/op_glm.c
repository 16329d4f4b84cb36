/* The operation `glm`: one Newton step of a generalized linear model with its canonical link. */
#include <math.h>

#include "intercepts.h"
#include "operations.h"

enum { FIT_SUMS = 3, DEVICE_COUNTS = 2 };

/* Keeps Pearson's statistic in range when a fitted value is numerically 0 or 1. */
static const double min_variance = 1e-12;

typedef struct {
    double residual, variance, deviance, log_likelihood;
} row_fit;

static row_fit fit_gaussian(double y, double eta) {
    return (row_fit){y - eta, 1, (y - eta) * (y - eta), 0};
}

static row_fit fit_binomial(double y, double eta) {
    double odds = exp(-fabs(eta)), likely = 1 / (1 + odds), unlikely = odds * likely;
    bool is_expected = (eta >= 0) == (y == 1);
    double loss = log1p(odds) + (is_expected ? 0 : fabs(eta));
    double miss = is_expected ? unlikely : likely;
    return (row_fit){y == 1 ? miss : -miss, likely * unlikely, 2 * loss, -loss};
}

static row_fit fit_poisson(double y, double eta) {
    double mean = exp(eta), log_ratio = y > 0 ? y * (log(y) - eta) : 0;
    return (row_fit){y - mean, mean, 2 * (log_ratio - (y - mean)), y * eta - mean - lgamma(y + 1)};
}

static double log_share(double count, double total) {
    return count > 0 ? count * log(count / total) : 0;
}

static row_fit fit_trials(double successes, double failures, double eta) {
    row_fit yes = fit_binomial(1, eta), no = fit_binomial(0, eta);
    double trials = successes + failures;
    double fitted = successes * yes.log_likelihood + failures * no.log_likelihood;
    double saturated = log_share(successes, trials) + log_share(failures, trials);
    double choices = lgamma(trials + 1) - lgamma(successes + 1) - lgamma(failures + 1);
    return (row_fit){successes * yes.residual + failures * no.residual, trials * yes.variance,
                     2 * (saturated - fitted), fitted + choices};
}

static bool is_count(double value) { return value >= 0 && value == floor(value); }

static bool has_valid_response(const query *q, size_t row) {
    double y = q->response->products[row];
    if (prior_weight(q, row) <= 0) return false;
    if (q->failures != NULL) {
        double failures = q->failures->products[row];
        return is_count(y) && is_count(failures) && y + failures > 0;
    }
    return q->family == GAUSSIAN || (q->family == POISSON ? y >= 0 : y == 0 || y == 1);
}

static double count_failures(const query *q, size_t row) {
    return q->failures ? q->failures->products[row] : 0;
}

static row_fit fit_row(const query *q, size_t row, double eta) {
    double y = term_value(q->response, row);
    if (q->failures != NULL) return fit_trials(y, count_failures(q, row), eta);
    if (q->family == GAUSSIAN) return fit_gaussian(y, eta);
    return q->family == BINOMIAL ? fit_binomial(y, eta) : fit_poisson(y, eta);
}

/* Returns the loaded row's linear predictor, with the offset but without an own intercept. */
static double predict(const design *d, const model_sums *m, size_t row) {
    const term *offset = d->scan->query->offset;
    return linear_predictor(d, m) + (offset ? term_value(offset, row) : 0);
}

static void add_to_intercept(design *d, intercept *a, size_t row) {
    const query *q = d->scan->query;
    double eta = predict(d, load_row(d, row), row), weight = prior_weight(q, row);
    if (a->passes == 0) {
        double y = term_value(q->response, row);
        double trials = q->failures ? y + count_failures(q, row) : 1;
        add_response(a, d, eta, weight * y, weight * trials);
        return;
    }
    row_fit fit = fit_row(q, row, eta + a->value);
    add_residual(a, d, weight * fit.residual, weight * fit.variance);
}

/* Returns each group's intercept, and rewinds the scan. */
static intercept *find_intercepts(design *d) {
    scan *s = d->scan;
    intercept *all = allocate(s->query->group_count, sizeof *all, "the model");
    for (bool is_done = false; !is_done; rewind_scan(s)) {
        while (next_block(s)) {
            evaluate_terms(s, d->terms, d->term_count, true, has_valid_response);
            FOR_EACH_ROW(row, s) {
                if (!all[s->groups[row]].is_found) add_to_intercept(d, &all[s->groups[row]], row);
            }
        }
        is_done = true;
        for (intercept *a = all; a < all + s->query->group_count; a++) {
            finish_intercept_pass(a, d);
            is_done &= a->is_found;
        }
    }
    return all;
}

double glm_size(const query *q) {
    return TALLY_SIZE + FIT_SUMS * REAL_SIZE + newton_step_size(q) +
           (q->has_own_intercept ? DEVICE_COUNTS * REAL_SIZE : 0);
}

void run_glm(scan *s, result *out) {
    const query *q = s->query;
    design *d = open_design(s);
    const intercept *intercepts = q->has_own_intercept ? find_intercepts(d) : NULL;
    double(*fits)[FIT_SUMS] = allocate(q->group_count, sizeof *fits, "the model");
    while (next_block(s)) {
        evaluate_terms(s, d->terms, d->term_count, true, has_valid_response);
        FOR_EACH_ROW(row, s) {
            model_sums *m = load_row(d, row);
            const intercept *own = intercepts ? &intercepts[s->groups[row]] : NULL;
            double eta = predict(d, m, row) + (own ? own->value : 0);
            double y = term_value(q->response, row), weight = prior_weight(q, row);
            double failures = count_failures(q, row);
            row_fit fit = own && own->is_infinite ? (row_fit){0} : fit_row(q, row, eta);
            if (own) center_row(own, d);
            add_row(d, m, row, weight * fit.residual, weight * fit.variance);
            count_weighted_terms(d, m, row, q->failures ? weight * (y + failures) : weight);
            if (q->sandwich) add_unit_score(d, m, row, weight * fit.residual, d->x);
            /* The weights of Gaussian rows do not depend on the coefficients. */
            if (q->family != GAUSSIAN) {
                add_weight(&m->weights, s->table->people[row], eta, weight * fit.variance);
            }
            double *sums = fits[s->groups[row]];
            sums[0] += weight * fit.deviance;
            sums[1] += weight * fit.residual * fit.residual / fmax(fit.variance, min_variance);
            sums[2] += q->weights && q->family == GAUSSIAN ? log(weight) / 2
                                                           : weight * fit.log_likelihood;
        }
    }
    for (size_t g = 0; g < q->group_count; g++) {
        finish_unit(d, &d->groups[g]);
        check_design(d, &d->groups[g]);
        put_tally(out, d->groups[g].used);
        put_reals(out, fits[g], FIT_SUMS);
        if (intercepts != NULL) {
            put_real(out, d->groups[g].used.rows > 0);
            put_real(out, d->groups[g].used.rows > 0 && !intercepts[g].is_infinite);
        }
        put_newton_step(d, &d->groups[g], out);
    }
}
