/* How the operations on a Cox model read a row's times and stratum. */
#ifndef ROOST_STATS_SURVIVAL_ROWS_H
#define ROOST_STATS_SURVIVAL_ROWS_H

#include "scan.h"

/* Entry and exit times are compared, although they may be stored with different precisions. */
double written_time(const term *t, size_t row);

/* Returns the time at which a row leaves; with `time_step`, as a number of steps. */
double row_time(const query *q, size_t row);

/* Writes the stratum of each row of the current block, numbered across all groups. Skips the rows
 * that have no stratum, lack one of `terms`, or have an invalid event, weight or entry time. */
void evaluate_survival_rows(scan *s, term *const *terms, size_t count, int32_t *strata);

#endif
