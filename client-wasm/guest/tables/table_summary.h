/* Reports on a device's table before training: columns, statistics and schema compatibility.
 *
 * Each function reads /data/<name>. No other code sends anything from table.json. */
#ifndef ROOST_TABLE_SUMMARY_H
#define ROOST_TABLE_SUMMARY_H

#include <stdio.h>

#include "../base/common.h"
#include "table_schema.h"

/* Every summary has only facts about at least MIN_PEOPLE people (TABLE-011, TABLE-014). */
typedef struct {
    bool has_statistics; /* rounded ones */
    /* Whether it marks the columns that have rare categories or classes. One person can change such
     * a mark, so a private request gets none. */
    bool reports_withheld;
} summary_options;

/* Writes /out/table: each column's name, kind and unit, and its common categories, sorted. */
void write_summary(const char *name, summary_options options);

/* Like write_summary(), to a stream. `includes`, unless NULL, selects the inputs by name. */
void print_summary(FILE *out, const char *name, summary_options options,
                   bool (*includes)(const char *column));

/* Writes the label's common classes to `path`, and optionally the numeric inputs' rounded statistics
 * or the common categories of the inputs that `categorical` names. */
void write_survey(const char *name, const char *path, bool has_statistics, string_list categorical);

/* Writes /out/moments, the input of a secure sum, for the numeric columns of /in/schema. */
void write_moments(const char *name);

/* Writes /out/table: whether the table fits /in/schema, and the reason if it does not. */
void write_schema_check(const char *name, bool is_private);

#endif
