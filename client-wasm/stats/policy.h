/* The device owner's settings, and the checks that need only the query. */
#ifndef ROOST_STATS_POLICY_H
#define ROOST_STATS_POLICY_H

#include "query.h"

typedef struct {
    uint32_t analyses;
    bool has_columns, allows_per_device;
    string_list columns;
} policy_entry;

typedef struct {
    policy_entry *entries;
    size_t entry_count;
    uint32_t min_subset, min_cell; /* the strictest of all entries, and at least 1 */
    bool allows_per_device;
    size_t guarded_datasets; /* the task's datasets that have rules; 0 before proplet 0.5.0 */
} policy;

/* Exits with the code that the proplet reports as `data_refused`. */
#define refuse(...) fail(EXIT_REFUSED, __VA_ARGS__)

/* Parses the values of ROOST_POLICY and ROOST_GUARDED. Either may be NULL. */
policy parse_policy(const char *text, const char *guarded);

bool allows_column(const policy *p, const char *name);

/* Refuses unless the owner allows the column. */
void check_column(const policy *p, const char *name);

/* Refuses unless the owner allows all of a model's columns, as the dataset `data` spells them. */
void check_schema_columns(const policy *p, const table_schema *schema, const char *data);

/* Refuses unless the owner has no rules, or allows trees by name and as a purpose (STAT-096). */
void check_trees(const policy *p);

/* Refuses a query whose columns, or whatever it computes from them, the owner does not allow. */
void check_query(const policy *p, const query *q);

#endif
