/* Column descriptions, from a dataset's table.json or a model's schema. */
#ifndef ROOST_TABLE_SCHEMA_H
#define ROOST_TABLE_SCHEMA_H

#include "../formats/json.h"
#include "../formats/npy.h"
#include "series.h"

typedef struct {
    char **items;
    size_t count;
} string_list;

typedef struct {
    char *name, *kind, *unit; /* kind and unit may be NULL */
    string_list words; /* the categories of a column, or the classes of the label */
    bool is_categorical;
    bool exact; /* categories that differ only in spelling are distinct */
    double *numbers; /* each class's number in y.npy; NULL: its index */
    double mean, scale; /* in a schema */
    bool required; /* in a schema: a row without a known value has no prediction */
    bool is_optional; /* in a schema: it is empty in a table that lacks it or has another type */
    string_list yes_no; /* in a schema: the categories that stand for no and yes, or none */
    bool takes_zero_one; /* in a schema: 0 and 1 in a column of numbers stand for `yes_no` too */
    bool is_ignored; /* after reconcile_table(): it does not fit an optional input */
    double count, sum, squares, spread; /* in table.json; spread is NaN in early releases */
    bool rounded; /* in a request for moments: round this column's statistics */
} column;

/* The output of a model that predicts exposure * exp(score) (MODEL-140). */
typedef struct {
    bool is_present;
    const column *exposure; /* one of the inputs, or NULL */
    double variance_power; /* of the deviance: 1 for Poisson, below 2 for Tweedie; 0 if it has none */
} log_link;

typedef struct {
    column *inputs, output;
    log_link link;
    size_t count;
    string_list empty; /* columns in which no row has a value */
    double rows; /* in table.json */
    bool has_people; /* whether table.json has version 2: the table was imported with an id */
    char *source; /* set in a schema from public columns, or from a private request */
    bool is_extended; /* in a schema: a class was added after the model was created */
    series_layout series;
} table_schema;

/* Returns the number of a model's inputs that a column fills. `is_raw`: the model is trees. */
static inline size_t encoded_width(const column *c, bool is_raw) {
    return c->is_categorical && !is_raw ? c->words.count : 1;
}

/* Read a JSON array of strings, and the description of one column. */
string_list read_strings(json *j);
column read_column(json *j);

/* Parses a table.json or a schema. `name` identifies it in error messages. */
table_schema parse_schema(const char *text, size_t size, const char *name);

/* Reads and parses the file at `path`. */
table_schema read_schema_file(const char *path);

/* Read the two arrays of the table in /data/<name>. */
npy read_features(const char *name);
npy read_label_column(const char *name);

/* Returns the index of `text`, or `t->count`. */
size_t find_text(const string_list *t, const char *text);

/* Like find_text(), but also matches a different spelling of the category. */
size_t find_category(const string_list *t, const char *word);

/* Like find_category(), but also maps any word for yes or no to the column's `yes_no`. */
size_t find_column_category(const column *c, const char *word);

/* Returns the input column called `name`, or NULL. */
const column *find_input(const table_schema *table, const char *name);

/* Returns the index of a row's class in `label->words`. */
size_t class_of_row(const npy *y, size_t row, const column *label);

/* Returns the number of people in each class. For `people`, see people.h. */
size_t *count_classes(const npy *y, const uint32_t *people, const column *label);

/* The classes of a table that a model lacks. */
typedef struct {
    const char *name; /* one of them, a common one if there is any; NULL if there is none */
    bool is_common; /* whether `name` may leave the device */
    bool prevents_training;
} unknown_classes;

/* Finds the classes that `expected` lacks. Training skips their rows if they are rare. With
 * `limits_rare`, they may in total cover a tenth of the people, or fewer than MIN_PEOPLE. */
unknown_classes find_unknown_classes(const npy *y, const uint32_t *people, const column *label,
                                     const column *expected, bool limits_rare);

#endif
