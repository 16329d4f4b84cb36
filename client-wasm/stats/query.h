/* A validated query. specs/statistics.md defines its JSON. */
#ifndef ROOST_STATS_QUERY_H
#define ROOST_STATS_QUERY_H

#include "derived.h"

enum { MAX_TERMS = 256, MAX_GRIDS = 256 };

enum operation {
    DISCOVER, MOMENTS, COUNTS, PRODUCTS, SURVIVAL, GLM, COX, SCORES, FOLLOW_UP, LOGRANK, SUMMARY,
    CONCORDANCE,
};

enum family { GAUSSIAN, BINOMIAL, POISSON };

enum sandwich { NO_SANDWICH, BY_ROW, BY_PERSON };

enum row_set { HELD_OUT, HELD_OUT_PRIVATE, ALL_ROWS };

typedef struct {
    axis_list axes;
    bool is_fine;
} grid;

typedef struct {
    const char *data; /* the mount */
    enum operation op;
    field_list fields;
    derived_list *derived;
    string_list optional, devices;
    const char *proplet_id; /* NULL if unknown */
    size_t device; /* its index in `devices`, or 0 */
    filter where;
    axis_list by;
    size_t group_count;
    bool is_private;
    double noise;
    size_t max_rows;
    /* Each operation uses some of the following: */
    size_t name_cells;
    string_list columns;
    bool has_columns, wants_levels;
    term *terms[MAX_TERMS];
    size_t term_count;
    bool wants_complete_rows;
    grid *grids[MAX_GRIDS];
    size_t grid_count;
    const double **pooled; /* for each term or grid; NULL unless the query is a comparison */
    bool tests_dominance;
    const double *pooled_moments; /* rows, mean and standard deviation, by group and term */
    axis time_bins;
    axis_list curves; /* one axis or none */
    term *time, *event, *response, *offset, *entry, *weights, *failures; /* NULL if absent */
    axis_list strata;
    enum sandwich sandwich;
    size_t time_power; /* each event time has the weight (time / time_scale) ^ time_power */
    double time_scale;
    double time_step; /* 0 for exact times */
    double until; /* later events count as censored; 0 for no limit */
    bool wants_series;
    const double *combined; /* indexes among the groups of all copies */
    size_t combined_count;
    enum family family;
    bool has_own_intercept; /* whether the device fits an intercept besides `terms` */
    double *coefficients; /* this device's: (group_count, term_count) */
    size_t score_bins;
    const char *positive; /* NULL for the model's last class */
    enum row_set rows;
    bool has_holdout;
    double holdout;
} query;

/* Read the values of `v` and `data`, which every query has. */
void read_query_version(json *j);
const char *read_mount(json *j);

/* Reads and validates the query in a file, without touching the table. */
query *read_query(const char *path, const char *proplet_id);

/* Returns whether the scan applies a Cox model's holdout. `scores` selects its own rows. */
static inline bool splits_people(const query *q) { return q->has_holdout && q->op != SCORES; }

/* Returns how often the result repeats the vector: once for each of `devices`. */
size_t count_copies(const query *q);

/* Resolves the query's columns and levels in a table. */
void bind_query(query *q, table *data);

#endif
