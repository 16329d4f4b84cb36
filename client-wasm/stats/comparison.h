/* A device's comparison of its own sums with pooled values. It writes only 0 or 1 (STAT-039). */
#ifndef ROOST_STATS_COMPARISON_H
#define ROOST_STATS_COMPARISON_H

#include "result.h"

enum { MAGNITUDE_FLAGS = 2, CODING_FLAGS = 1 };

/* Writes whether the values are much smaller, and much larger, than on the other devices.
 * `pooled` holds the rows, the mean and the standard deviation. */
void put_magnitude_flags(result *out, tally present, running_moments own, const double *pooled);

/* Writes whether the device lacks a common category and has another one instead. `pooled` holds
 * the people with a value, then those of each level, with 0 for a level that is not compared. */
void put_coding_flag(result *out, tally present, const tally *cells, size_t levels,
                     const double *pooled);

#endif
