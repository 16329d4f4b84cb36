/* The operation `summary`: the training table's columns and common categories, without numbers.
 * It replaces the training guest's query `columns` where results may leave only in secure sums. */
#define _POSIX_C_SOURCE 200809L /* for open_memstream */
#include "../guest/tables/table_summary.h"
#include "name_table.h"
#include "operations.h"

static const policy *rules;

static bool is_allowed(const char *column) { return allows_column(rules, column); }

void run_summary(scan *s, result *out) {
    const query *q = s->query;
    rules = s->policy;
    check_column(rules, open_training_table(q->data)->schema.output.name);
    while (next_block(s)) continue; /* checks the smallest subset */
    char *text;
    size_t length;
    FILE *stream = open_memstream(&text, &length);
    if (stream == NULL) fail(EXIT_RESOURCES, "out of memory; raise the task's memory limit");
    print_summary(stream, q->data, (summary_options){0}, is_allowed);
    if (ferror(stream) || fclose(stream) != 0 || length > MAX_TEXT_LENGTH) {
        fail(EXIT_BAD_INPUT, "the columns and categories exceed %d bytes", MAX_TEXT_LENGTH);
    }
    name_table names = {allocate(q->name_cells, sizeof *names.cells, "the names"), q->name_cells};
    insert_text(&names, text, length);
    put_name_table(&names, out);
}
