/* The metric table and trailer at the end of an extended secure sum input (UPDATE-021, -022). */
#ifndef ROOST_SUM_METRICS_H
#define ROOST_SUM_METRICS_H

#include <stdio.h>

#include "../base/common.h"

/* An invertible Bloom lookup table: the sum of several tables still lists every name. */
typedef struct metric_table metric_table;

enum entry_kind {
    METRIC = 'm',
    BASE_METRIC = 'b',
    TOO_LARGE = 'o',
    TOO_SMALL = 'u',
    SUPPORTS_WIDE = 'w',
    SUPPORTS_APPENDIX = 'a',
    POOLED = 't'
};

typedef struct {
    int bits; /* fraction bits of a limb */
    bool is_capped, has_overflow, has_underflow;
    size_t samples, base_samples;
} sum_trailer;

metric_table *new_table(void);

/* Returns the larger table of the appendix (UPDATE-032). */
metric_table *new_appendix_table(void);

/* Adds a weighted value; one that cannot be represented is only counted. A name has at most 64
 * bytes, and a table at most 64 names of each kind. */
void add_entry(metric_table *table, enum entry_kind kind, const char *name, size_t weight,
               double value);

void write_table(FILE *out, const metric_table *table, sum_trailer trailer);

/* Writes the appendix: its table, `size` pooled values (zeros after the first `count`) and its
 * trailer. */
void write_appendix(FILE *out, const metric_table *table, const double *values, size_t count,
                    size_t size);

/* Returns 2^exponent. `exponent` must not be negative. */
double power_of_two(int exponent);

#endif
