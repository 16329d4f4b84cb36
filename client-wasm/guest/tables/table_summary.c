#include "table_summary.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../privacy/fixed_point.h"
#include "../data/people.h"
#include "column_matching.h"
#include "table.h"
#include "text_match.h"
#include "../formats/text.h"
#include "../update/update.h"

enum { PATH_CAPACITY = 256, NAMES_SHOWN = 5, REASON_CAPACITY = 2048 };

static const char table_path[] = OUT_DIR "/table", moments_path[] = OUT_DIR "/moments";

static table_schema read_table(const char *name) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s", name);
    if (!is_directory(path)) {
        fail(EXIT_BAD_INPUT, "no data at %s; `roost data import` makes it from a table", path);
    }
    require_label(name);
    snprintf(path, sizeof path, DATA_DIR "/%s/table.json", name);
    if (!is_file(path)) {
        fail(EXIT_BAD_INPUT, "the data in %s has no names of columns; import the table again",
             name);
    }
    return read_schema_file(path);
}

/* A table's arrays, which are read only when a query needs them. */
typedef struct {
    const char *name;
    const table_schema *table;
    npy x, y;
    const uint32_t *people;
} table_rows;

static const npy *features_of(table_rows *rows) {
    if (rows->x.path != NULL) return &rows->x;
    rows->x = read_features(rows->name);
    if (rows->x.columns != rows->table->count) {
        fail(EXIT_BAD_INPUT, "%s does not match table.json; import the table again", rows->x.path);
    }
    rows->people = read_table_people(rows->name, rows->table, rows->x.rows);
    return &rows->x;
}

static const npy *labels_of(table_rows *rows) {
    if (rows->y.path != NULL) return &rows->y;
    rows->y = read_label_column(rows->name);
    rows->people = read_table_people(rows->name, rows->table, rows->y.rows);
    return &rows->y;
}

static const char *kind_of(const column *c, bool is_label) {
    if (c->is_categorical) return is_label ? "classes" : "words";
    return c->kind == NULL || is_label ? "number" : c->kind;
}

/* Statistics */

typedef struct {
    double count, mean, spread; /* spread: the sum of squared distances from the mean */
} moments;

static moments exact_moments(const column *c) {
    if (c == NULL || !(c->count > 0)) return (moments){0};
    moments m = {c->count, c->sum / c->count, c->spread};
    if (isnan(m.spread)) { /* a smaller difference than this is rounding error */
        double around_zero = c->sum * m.mean, spread = c->squares - around_zero;
        m.spread = spread > 9e-14 * around_zero ? spread : 0;
    }
    if (!(fabs(m.mean) < 1e39 && m.count < 1e11 && m.spread >= 0 && m.spread < 1e90)) {
        fail(EXIT_BAD_INPUT, "the sums of column %s are damaged; import the table again", c->name);
    }
    return m;
}

/* Welford's algorithm. */
static void add_value(moments *m, double value) {
    double distance = value - m->mean;
    m->mean += distance / ++m->count;
    m->spread += distance * (value - m->mean);
}

static double nearest_power_of_two(double value) {
    int exponent;
    double fraction = frexp(value, &exponent);
    return ldexp(fraction < sqrt(0.5) ? 0.5 : 1, exponent);
}

/* Gives each person's values a total weight of 1, so that the count is that of the people. */
static moments moments_per_person(table_rows *rows, const column *c) {
    bool is_label = c == &rows->table->output;
    const npy *array = is_label ? labels_of(rows) : features_of(rows);
    size_t at = is_label ? 0 : (size_t)(c - rows->table->inputs);
    moments all = {0};
    for (size_t row = 0; row < array->rows;) {
        moments own = {0};
        for (size_t end = person_end(rows->people, row, array->rows); row < end; row++) {
            double value = npy_real(array, row * array->columns + at);
            if (!isnan(value)) add_value(&own, value);
        }
        if (own.count == 0) continue;
        add_value(&all, own.mean);
        all.spread += own.spread / own.count;
    }
    return all;
}

/* Returns whether a column has only the values 0 and 1, as far as its sums can show. */
static bool is_zero_one(const column *c) {
    return c->sum >= 0 && c->sum <= c->count && fabs(c->squares - c->sum) <= 1e-9 * c->count;
}

/* Returns whether fewer than MIN_PEOPLE have one of the two values of a column of 0 and 1. */
static bool has_rare_flag(const column *c, moments per_person) {
    double rarer = fmin(per_person.mean, 1 - per_person.mean) * per_person.count;
    return is_zero_one(c) && per_person.spread > 0 && rarer < MIN_PEOPLE - 1e-6;
}

/* Returns whether one value among zeros makes up a column's sum, which would then reveal it. */
static bool has_lone_value(const column *c) {
    return c->squares > 0 && fabs(c->sum * c->sum - c->squares) <= 1e-9 * c->squares;
}

static moments moments_of_people(table_rows *rows, const column *c) {
    moments m = exact_moments(c);
    return m.count > 0 && rows->table->has_people ? moments_per_person(rows, c) : m;
}

/* Keeps what scaling needs. One person more or less rarely changes the result. */
static moments rounded_moments(table_rows *rows, const column *c) {
    moments m = moments_of_people(rows, c);
    if (m.count < MIN_PEOPLE) return (moments){0};
    double deviation = sqrt(m.spread / m.count), count = nearest_power_of_two(m.count);
    /* Even a rounded deviation would show how few people have the rare value. */
    if (has_rare_flag(c, m)) return (moments){count, round(m.mean), 0};
    /* Like a common category, a constant is the value of every person. Adding 0 turns -0 into 0,
     * which would reveal the sign of a small mean. */
    if (!(deviation > 1e-11 * fabs(m.mean))) return (moments){count, m.mean + 0.0, 0};
    deviation = nearest_power_of_two(deviation);
    double step = deviation / 2;
    return (moments){count, round(m.mean / step) * step + 0.0, count * deviation * deviation};
}

/* Returns the moments for a secure sum: the exact ones, unless they describe too few people. */
static moments summable_moments(table_rows *rows, const column *c) {
    moments m = moments_of_people(rows, c);
    bool is_revealing = m.count < MIN_PEOPLE || has_rare_flag(c, m) || has_lone_value(c);
    return is_revealing ? rounded_moments(rows, c) : exact_moments(c);
}

static void put_number(FILE *out, const char *key, double value) {
    char text[NUMBER_CAPACITY];
    if (!isfinite(value)) fail(EXIT_BAD_INPUT, "table.json is damaged; import the table again");
    if (value == trunc(value) && fabs(value) < 1e15) snprintf(text, sizeof text, "%.0f", value);
    else format_double(value, text);
    fprintf(out, ",\"%s\":%s", key, text);
}

/* Returns whether enough people have values. */
static bool put_statistics(FILE *out, table_rows *rows, const column *c) {
    moments m = rounded_moments(rows, c);
    double sum = m.count * m.mean;
    put_number(out, "sum", sum);
    put_number(out, "squares", m.spread + sum * m.mean);
    put_number(out, "spread", m.spread);
    put_number(out, "count", m.count);
    return m.count > 0;
}

static void put_flag(FILE *out, const char *key, bool value) {
    fprintf(out, ",\"%s\":%s", key, value ? "true" : "false");
}

/* Categories */

typedef struct {
    const char *name;
    size_t rows;
} category;

static int by_name(const void *a, const void *b) {
    return strcmp(((const category *)a)->name, ((const category *)b)->name);
}

/* Sorts the categories by name and merges equal ones. Returns how many remain. */
static size_t sort_categories(category *all, const string_list *words, const size_t *rows) {
    size_t count = 0;
    for (size_t w = 0; w < words->count; w++) all[w] = (category){words->items[w], rows[w]};
    qsort(all, words->count, sizeof *all, by_name);
    for (size_t w = 0; w < words->count; w++) {
        if (count > 0 && by_name(&all[count - 1], &all[w]) == 0) all[count - 1].rows += all[w].rows;
        else all[count++] = all[w];
    }
    return count;
}

/* Writes the common categories. Returns whether a row has another one. */
static bool put_categories(FILE *out, const string_list *words, const size_t *rows) {
    category *all = allocate(words->count, sizeof *all, "the categories of a column");
    size_t count = sort_categories(all, words, rows), written = 0;
    bool withheld = false;
    fputc('[', out);
    for (size_t w = 0; w < count; w++) {
        if (all[w].rows < MIN_PEOPLE) {
            withheld |= all[w].rows > 0;
            continue;
        }
        if (written++ > 0) fputc(',', out);
        put_json_string(out, all[w].name);
    }
    fputc(']', out);
    return withheld;
}

/* Counts the people in each category. Merged spellings count for the first that has their name. */
static size_t *count_words(table_rows *rows, size_t at, const column *c) {
    const npy *x = features_of(rows);
    const char *what = "the categories of a column";
    size_t *counts = allocate(c->words.count, sizeof *counts, what);
    size_t *previous = allocate(c->words.count, sizeof *previous, what);
    size_t *first = allocate(c->words.count, sizeof *first, what);
    for (size_t w = 0; w < c->words.count; w++) first[w] = find_text(&c->words, c->words.items[w]);
    for (size_t row = 0; row < x->rows; row++) {
        double value = npy_real(x, row * x->columns + at);
        if (!(value >= 0 && value < (double)c->words.count)) continue;
        size_t w = first[(size_t)value];
        counts[w] += is_new_person(rows->people, row, &previous[w]);
    }
    return counts;
}

/* Returns whether a summary lists both classes of a binary label, although one may be rare. Their
 * names are no secret, and a rare outcome needs its class. */
static bool lists_pair(const column *label, const size_t *people, const char *const pair[2],
                       bool needs_both) {
    size_t sizes[2] = {0}, outside = 0;
    for (size_t c = 0; c < label->words.count; c++) {
        const char *name = label->words.items[c];
        if (strcmp(name, pair[0]) == 0) sizes[0] += people[c];
        else if (strcmp(name, pair[1]) == 0) sizes[1] += people[c];
        else if (people[c] >= MIN_PEOPLE) return false;
        else outside += people[c];
    }
    if (needs_both) return sizes[0] > 0 && sizes[1] > 0 && outside == 0;
    bool has_common = sizes[0] >= MIN_PEOPLE || sizes[1] >= MIN_PEOPLE;
    return has_common || (sizes[0] + sizes[1] > 0 && outside == 0);
}

/* Returns whether a class is withheld. A summary that cannot report that does not show whether
 * the rare class of a binary label occurs either. */
static bool put_classes(FILE *out, table_rows *data, const column *label, bool reports_withheld) {
    static const char *const pairs[][2] = {{"no", "yes"}, {"0", "1"}};
    const npy *y = labels_of(data);
    size_t *people = count_classes(y, data->people, label);
    fputs(",\"classes\":", out);
    for (size_t i = 0; i < sizeof pairs / sizeof *pairs; i++) {
        if (!lists_pair(label, people, pairs[i], reports_withheld)) continue;
        fprintf(out, "[\"%s\",\"%s\"]", pairs[i][0], pairs[i][1]);
        return false;
    }
    return put_categories(out, &label->words, people);
}

/* Summary */

static void open_column(FILE *out, const column *c, bool is_label) {
    fputs("{\"name\":", out);
    put_json_string(out, c->name);
    fputs(",\"kind\":", out);
    put_json_string(out, kind_of(c, is_label));
    if (c->exact) fputs(",\"exact\":true", out);
    if (c->unit == NULL || c->is_categorical) return; /* there it may be a misread first row */
    fputs(",\"unit\":", out);
    put_json_string(out, c->unit);
}

static void put_column(FILE *out, table_rows *data, const column *c, summary_options options) {
    bool is_label = c == &data->table->output, withheld = false;
    open_column(out, c, is_label);
    if (c->is_categorical && is_label) {
        withheld = put_classes(out, data, c, options.reports_withheld);
    } else if (c->is_categorical) {
        fputs(",\"words\":", out);
        size_t at = (size_t)(c - data->table->inputs);
        withheld = put_categories(out, &c->words, count_words(data, at, c));
    } else if (options.has_statistics) {
        withheld = !put_statistics(out, data, c);
        /* Rounded statistics cannot confirm that the numbers stand for no and yes. */
        if (options.reports_withheld && !withheld) put_flag(out, "zero_one", is_zero_one(c));
    }
    if (options.reports_withheld) put_flag(out, "withheld", withheld);
    fputc('}', out);
}

void print_summary(FILE *out, const char *name, summary_options options,
                   bool (*includes)(const char *column)) {
    redact_sensitive_errors(!options.reports_withheld);
    table_schema table = read_table(name);
    table_rows data = {.name = name, .table = &table};
    fputs("{\"v\":1,\"inputs\":[", out);
    for (size_t at = 0, written = 0; at < table.count; at++) {
        if (includes != NULL && !includes(table.inputs[at].name)) continue;
        if (written++ > 0) fputc(',', out);
        put_column(out, &data, &table.inputs[at], options);
    }
    fputs("],\"output\":", out);
    put_column(out, &data, &table.output, options);
    size_t empty = 0;
    for (size_t at = 0; at < table.empty.count; at++) {
        if (includes != NULL && !includes(table.empty.items[at])) continue;
        fputs(empty++ == 0 ? ",\"empty\":[" : ",", out);
        put_json_string(out, table.empty.items[at]);
    }
    fputs(empty > 0 ? "]}" : "}", out);
}

void write_summary(const char *name, summary_options options) {
    FILE *out = open_output(table_path);
    print_summary(out, name, options, NULL);
    close_output(out, table_path);
}

void write_survey(const char *name, const char *path, bool has_statistics, string_list categorical) {
    table_schema table = read_table(name);
    table_rows data = {.name = name, .table = &table};
    FILE *out = open_output(path);
    fputs("{\"v\":1,\"inputs\":[", out);
    for (size_t at = 0, written = 0; at < table.count; at++) {
        const column *c = &table.inputs[at];
        bool is_named = false;
        for (size_t i = 0; i < categorical.count; i++)
            is_named |= texts_match(categorical.items[i], c->name) &&
                        (strcmp(categorical.items[i], c->name) == 0 ||
                         find_input(&table, categorical.items[i]) == NULL);
        if (!(c->is_categorical ? is_named : has_statistics)) continue;
        if (written++ > 0) fputc(',', out);
        put_column(out, &data, c, (summary_options){.has_statistics = true});
    }
    fputs("],\"output\":", out);
    open_column(out, &table.output, true);
    if (table.output.is_categorical) {
        const npy *y = labels_of(&data);
        fputs(",\"classes\":", out);
        put_categories(out, &table.output.words, count_classes(y, data.people, &table.output));
    }
    fputs("}}", out);
    close_output(out, path);
}

/* Input of the secure sum */

/* roost.tables.schemas.column_statistics decodes the digits. */
static void put_fixed(FILE *out, fixed_point *number) {
    carry_digits(number);
    for (int at = 0; at < number->count; at++) fprintf(out, " %lld", (long long)number->digits[at]);
}

/* One line: the count, the sum, and the sum of squares. */
static void put_moments(FILE *out, table_rows *rows, const column *local, const column *expected) {
    moments m = expected->rounded ? rounded_moments(rows, local) : summable_moments(rows, local);
    fixed_point sum = WIDE_ZERO, squares = WIDE_ZERO;
    add_moments(&sum, &squares, m.count, m.mean, m.spread);
    fprintf(out, "%.0f", m.count);
    put_fixed(out, &sum);
    put_fixed(out, &squares);
    fputc('\n', out);
}

void write_moments(const char *name) {
    table_schema table = read_table(name), expected = read_schema_file(IN_DIR "/schema");
    reconcile_table(&table, &expected);
    table_rows data = {.name = name, .table = &table};
    FILE *out = open_output(moments_path);
    for (size_t at = 0; at < expected.count; at++) {
        const column *c = &expected.inputs[at];
        if (!c->is_categorical) put_moments(out, &data, find_input(&table, c->name), c);
    }
    if (!expected.output.is_categorical) put_moments(out, &data, &table.output, &expected.output);
    close_output(out, moments_path);
}

/* Fit check. The reasons are worded like those of roost.tables.describe_schema_mismatch. */

#define EXPLAIN(reason, ...)                                                                       \
    snprintf(reason + strlen(reason), REASON_CAPACITY - strlen(reason), __VA_ARGS__)

static const char *unit_of(const column *c) { return c->unit == NULL ? "no unit" : c->unit; }

static bool lacks_columns(const table_schema *table, const table_schema *expected, char *reason) {
    for (size_t at = 0; at < expected->count; at++) {
        const char *name = expected->inputs[at].name;
        if (find_input(table, name) || find_text(&table->empty, name) < table->empty.count)
            continue;
        EXPLAIN(reason, "%s%s", *reason == '\0' ? "has no column " : ", ", name);
    }
    if (*reason == '\0') return false;
    size_t unused = 0, shown = 0;
    for (size_t at = 0; at < table->count; at++)
        unused += !find_input(expected, table->inputs[at].name);
    for (size_t at = 0; at < table->count && shown <= NAMES_SHOWN; at++) {
        const char *name = table->inputs[at].name;
        if (unused > 0 && find_input(expected, name)) continue;
        EXPLAIN(reason, "%s%s", shown == 0 ? "; it has " : ", ", shown < NAMES_SHOWN ? name : "…");
        shown++;
    }
    return true;
}

static bool inputs_differ(const table_schema *table, const table_schema *expected, char *reason) {
    for (size_t at = 0; at < expected->count && *reason == '\0'; at++) {
        const column *c = &expected->inputs[at], *local = find_input(table, c->name);
        if (local == NULL) continue;
        if (strcmp(family_of(local), family_of(c)) != 0) {
            EXPLAIN(reason, "has %s in column %s, others have %s", family_of(local), c->name,
                    family_of(c));
        } else if (has_other_unit(local, c)) {
            EXPLAIN(reason, "has column %s in %s, others in %s", c->name, unit_of(local), c->unit);
        }
    }
    return *reason != '\0';
}

static bool label_differs(const column *local, const column *expected, char *reason) {
    if (strcmp(local->name, expected->name) != 0) {
        EXPLAIN(reason, "predicts %s, others predict %s", local->name, expected->name);
    } else if (local->is_categorical != expected->is_categorical) {
        EXPLAIN(reason, "predicts %s as %s, others as %s", local->name, kind_of(local, true),
                kind_of(expected, true));
    } else if (has_other_unit(local, expected)) {
        EXPLAIN(reason, "predicts %s in %s, others in %s", local->name, unit_of(local),
                expected->unit);
    }
    return *reason != '\0';
}

void write_schema_check(const char *name, bool is_private) {
    redact_sensitive_errors(is_private);
    table_schema table = read_table(name), expected = read_schema_file(IN_DIR "/schema");
    reconcile_table(&table, &expected);
    const column *label = &table.output;
    char reason[REASON_CAPACITY] = "";
    bool differs = lacks_columns(&table, &expected, reason) ||
                   inputs_differ(&table, &expected, reason) ||
                   label_differs(label, &expected.output, reason);
    unknown_classes unknown = {0};
    if (!differs && label->is_categorical && getenv("ANY_CLASS") == NULL) {
        npy y = read_label_column(name);
        const uint32_t *people = read_table_people(name, &table, y.rows);
        bool skips_rare = is_private || expected.source != NULL;
        unknown = find_unknown_classes(&y, people, label, &expected.output, skips_rare);
        if (unknown.is_common && !skips_rare) {
            EXPLAIN(reason, "has %s = %s, a class that the model does not know", label->name,
                    unknown.name);
        } else if (unknown.prevents_training) {
            EXPLAIN(reason, "has a class of %s that the model does not know", label->name);
            EXPLAIN(reason, "; add it with `roost model extend`");
        }
    }
    while (!is_utf8(reason)) reason[strlen(reason) - 1] = '\0'; /* truncated within a character */
    FILE *out = open_output(table_path);
    fprintf(out, "{\"v\":1,\"fits\":%s,\"reason\":", *reason == '\0' ? "true" : "false");
    put_json_string(out, reason);
    if (!is_private && *reason == '\0' && unknown.name != NULL) put_flag(out, "skips_rows", true);
    fputc('}', out);
    close_output(out, table_path);
}
