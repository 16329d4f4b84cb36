/* The operation `discover`: the allowed columns and their common categories. */
#define _POSIX_C_SOURCE 200809L /* for open_memstream */
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../guest/formats/text.h"
#include "name_table.h"
#include "operations.h"

enum { MAX_NUMERIC_LEVELS = 20 };

typedef struct {
    table_column *column;
    tally *levels; /* one for each word, or for each of `numbers` */
    size_t *first_spelling; /* for each word, the index of an equal word that counts for all */
    double numbers[MAX_NUMERIC_LEVELS];
    size_t number_count;
    bool has_many_numbers;
} column_levels;

/* Counting */

static int by_word(const void *a, const void *b) {
    return strcmp(**(char **const *)a, **(char **const *)b);
}

/* A name occurs several times in a column's words if the import merged its spellings. */
static size_t *merge_equal_words(const string_list *words) {
    char ***sorted = allocate(words->count, sizeof *sorted, "the categories of a column");
    size_t *merged = allocate(words->count, sizeof *merged, "the categories of a column");
    for (size_t w = 0; w < words->count; w++) sorted[w] = &words->items[w];
    qsort(sorted, words->count, sizeof *sorted, by_word);
    for (size_t at = 0, first = 0; at < words->count; at++) {
        if (by_word(&sorted[first], &sorted[at]) != 0) first = at;
        merged[sorted[at] - words->items] = (size_t)(sorted[first] - words->items);
    }
    free(sorted);
    return merged;
}

static column_levels new_column_levels(table_column *c) {
    size_t count = c->has_words ? c->words.count : MAX_NUMERIC_LEVELS;
    return (column_levels){.column = c,
                           .levels = allocate(count, sizeof(tally), "the categories of a column"),
                           .first_spelling = c->has_words ? merge_equal_words(&c->words) : NULL};
}

static void count_number(column_levels *c, double value, uint32_t person) {
    size_t at = 0;
    while (at < c->number_count && c->numbers[at] != value) at++;
    if (at == MAX_NUMERIC_LEVELS || value != floor(value) || fabs(value) >= 1e15) {
        c->has_many_numbers = true;
        return;
    }
    if (at == c->number_count) c->numbers[c->number_count++] = value;
    count_row(&c->levels[at], person);
}

static void count_levels(const scan *s, column_levels *c) {
    if (c->has_many_numbers) return;
    const double *values = column_values(s->table, c->column);
    FOR_EACH_ROW(row, s) {
        if (isnan(values[row])) continue;
        uint32_t person = s->table->people[row];
        if (!c->column->has_words) count_number(c, values[row], person);
        else count_row(&c->levels[c->first_spelling[(size_t)values[row]]], person);
    }
}

/* Naming */

/* Inserts a JSON array of `count` strings or nulls, followed by `position` unless it is negative. */
static void insert_item(name_table *names, const char *const *parts, size_t count, int position) {
    char *text;
    size_t length;
    FILE *stream = open_memstream(&text, &length);
    if (stream == NULL) fail(EXIT_RESOURCES, "out of memory; raise the task's memory limit");
    for (size_t i = 0; i < count; i++) {
        fputc(i == 0 ? '[' : ',', stream);
        if (parts[i] == NULL) fputs("null", stream);
        else put_json_string(stream, parts[i]);
    }
    if (position >= 0) fprintf(stream, ",%d", position);
    fputc(']', stream);
    if (ferror(stream) || fclose(stream) != 0 || length > MAX_TEXT_LENGTH) {
        fail(EXIT_BAD_INPUT, "a name in column %.60s is longer than %d bytes", parts[1],
             MAX_TEXT_LENGTH);
    }
    insert_text(names, text, length);
    free(text);
}

static const char *level_name(const column_levels *c, size_t at, char text[NUMBER_CAPACITY]) {
    if (c->column->has_words) return c->column->words.items[at];
    double value = c->numbers[at];
    if (strcmp(c->column->kind, "yes/no") == 0 && (value == 0 || value == 1)) {
        return value == 1 ? "yes" : "no";
    }
    snprintf(text, NUMBER_CAPACITY, "%lld", (long long)value);
    return text;
}

static void insert_levels(name_table *names, const column_levels *c, uint32_t min_people) {
    const char *name = c->column->name;
    if (c->has_many_numbers) {
        insert_item(names, (const char *[]){"many", name}, 2, -1);
        return;
    }
    size_t count = c->column->has_words ? c->column->words.count : c->number_count;
    for (size_t at = 0; at < count; at++) {
        char text[NUMBER_CAPACITY];
        if (c->levels[at].people < min_people) continue;
        insert_item(names, (const char *[]){"level", name, level_name(c, at, text)}, 3, -1);
    }
}

double discover_size(const query *q) { return (double)q->name_cells * NAME_CELL_SIZE; }

void run_discover(scan *s, result *out) {
    const query *q = s->query;
    name_table names = {allocate(q->name_cells, sizeof *names.cells, "the names"), q->name_cells};
    column_levels *columns = allocate(s->table->column_count, sizeof *columns, "the columns");
    size_t count = 0;
    int position = 0; /* among the allowed columns, so that it does not reveal the others */
    for (size_t i = 0; i < s->table->column_count; i++) {
        table_column *c = &s->table->columns[i];
        if (!allows_column(s->policy, c->name)) continue;
        position++;
        if (q->has_columns && find_text(&q->columns, c->name) == q->columns.count) continue;
        insert_item(&names, (const char *[]){"column", c->name, c->kind, c->unit}, 4, position - 1);
        if (q->wants_levels) columns[count++] = new_column_levels(c);
    }
    while (next_block(s)) {
        for (size_t i = 0; i < count; i++) count_levels(s, &columns[i]);
    }
    uint32_t min_cell = s->policy->min_cell;
    for (size_t i = 0; i < count; i++) {
        insert_levels(&names, &columns[i],
                      min_cell > MIN_PEOPLE ? min_cell : MIN_PEOPLE);
    }
    put_name_table(&names, out);
}
