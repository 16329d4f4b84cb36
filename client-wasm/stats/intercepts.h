/* A device's own intercept in a generalized linear model (STAT-079).
 *
 * It maximizes the likelihood at the query's coefficients, and never leaves the device. The search
 * takes a few passes over the table: add each row, then call finish_intercept_pass(). */
#ifndef ROOST_STATS_INTERCEPTS_H
#define ROOST_STATS_INTERCEPTS_H

#include "design.h"

typedef struct {
    double value;
    bool is_found;
    bool is_infinite; /* all responses are 0, or all trials succeed, so every row fits exactly */
    size_t passes;
    double low, high, last_step; /* `low` and `high` enclose the solution */
    /* From the first pass: */
    double successes, failures, trials, predictor_sum, min_predictor, max_predictor;
    double *origin; /* the first row; measuring x from it makes a constant term exactly 0 */
    /* From the latest pass: */
    double residual, weight, *weighted_sums;
} intercept;

/* Adds the loaded row to the first pass. `predictor` excludes the intercept. The response is
 * `successes` out of `trials`, both multiplied by the prior weight. */
void add_response(intercept *a, const design *d, double predictor, double successes, double trials);

/* Adds the loaded row to a later pass, with its residual and weight at the current value. */
void add_residual(intercept *a, const design *d, double residual, double weight);

/* Moves to the next value, and sets `is_found` at the end. The value is NaN if the search fails. */
void finish_intercept_pass(intercept *a, const design *d);

/* Subtracts the weighted means from the loaded row. Its sums are then those of the profile
 * likelihood. */
void center_row(const intercept *a, design *d);

#endif
