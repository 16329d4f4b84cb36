/* The operations. Each has a function that returns the size of one group's block from the query
 * alone, and one that scans the table, checks its thresholds and writes the blocks. */
#ifndef ROOST_STATS_OPERATIONS_H
#define ROOST_STATS_OPERATIONS_H

#include "result.h"

double discover_size(const query *q);
void run_discover(scan *s, result *out);
void run_summary(scan *s, result *out); /* its size is that of `discover` */

double moments_size(const query *q);
void run_moments(scan *s, result *out);

double products_size(const query *q);
void run_products(scan *s, result *out);

double counts_size(const query *q);
void run_counts(scan *s, result *out);

double survival_size(const query *q);
void run_survival(scan *s, result *out);

double follow_up_size(const query *q);
void run_follow_up(scan *s, result *out);

double logrank_size(const query *q);
void run_logrank(scan *s, result *out);

double glm_size(const query *q);
void run_glm(scan *s, result *out);

double cox_size(const query *q);
void run_cox(scan *s, result *out);

double concordance_size(const query *q);
void run_concordance(scan *s, result *out);

double scores_size(const query *q);
void run_scores(scan *s, result *out);

/* Returns whether the query's event is 0 or 1 in a row. */
static inline bool has_valid_event(const query *q, size_t row) {
    return q->event->products[row] == 0 || q->event->products[row] == 1;
}

#endif
