#include "scan.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

/* The number of people is not known in advance, so the choice continues as if it were unlimited. */
static void start_split(scan *s) {
    const query *q = s->query;
    if (!splits_people(q)) return;
    s->holdout = start_holdout((tally){.people = UINT32_MAX}, true, q->holdout, 0);
    s->holdout_sides[0] = s->holdout_sides[1] = (tally){0};
    for (size_t at = 0; at < s->held_out_term_count; at++) free(s->held_out_terms[at].cells.derived);
    free(s->held_out_terms);
    s->held_out_terms = NULL, s->held_out_term_count = 0;
}

scan *open_scan(const query *q, const policy *p, table *data) {
    scan *s = allocate(1, sizeof *s, "the scan");
    s->query = q, s->policy = p, s->table = data;
    s->group_sizes = allocate(q->group_count, sizeof *s->group_sizes, "the groups");
    s->derived = allocate(q->group_count * q->derived->count, sizeof *s->derived, "the groups");
    start_split(s);
    return s;
}

void rewind_scan(scan *s) {
    rewind_table(s->table);
    start_split(s);
    s->subset = s->outside = s->undefined = (tally){0};
    memset(s->group_sizes, 0, s->query->group_count * sizeof *s->group_sizes);
    memset(s->derived, 0, s->query->group_count * s->query->derived->count * sizeof *s->derived);
}

static void evaluate_filter(const filter *where, const table *data, bool *is_selected) {
    static double values[BLOCK_ROWS];
    static bool clause[BLOCK_ROWS];
    for (size_t row = 0; row < data->rows; row++) is_selected[row] = true, clause[row] = false;
    for (size_t i = 0; i < where->count; i++) {
        evaluate_condition(&where->conditions[i], data, values);
        for (size_t row = 0; row < data->rows; row++) clause[row] |= values[row] == 1;
        for (size_t row = 0; where->ends_clause[i] && row < data->rows; row++) {
            is_selected[row] &= clause[row];
            clause[row] = false;
        }
    }
}

static void check_thresholds(const scan *s) {
    const policy *p = s->policy;
    /* Even an empty table is too small: it would only pad the number of devices in a sum. */
    if (p->min_subset > 1 && s->table->person_count < p->min_subset) {
        refuse("the table has fewer than %u people", p->min_subset);
    }
    check_subset(p, s->subset, "the filter's subset", "");
    check_subset(p, s->outside, "the rows that the filter excludes", "");
    check_subset(p, s->holdout_sides[0], "the rows that are not held out", "");
    check_subset(p, s->holdout_sides[1], "the holdout", "");
    for (size_t g = 0; g < s->query->group_count; g++) {
        check_subset(p, s->group_sizes[g], "a group", "");
    }
    /* The same sum without a holdout, minus this one, is the sum of the held-out rows. */
    for (size_t at = 0; at < s->held_out_term_count; at++) {
        const held_out_term *held = &s->held_out_terms[at];
        check_subset(p, held->present, "a group's held-out complete rows", "");
        check_term_cells(p, &held->cells, held->term);
    }
    /* A query can choose the domain, as in sqrt(x - shift), which makes it a second filter. */
    check_subset(p, s->undefined, "the rows with a value outside its domain", "");
    const derived_list *derived = s->query->derived;
    for (size_t at = 0; at < s->query->group_count * derived->count; at++) {
        check_derived_cells(p, &s->derived[at], &derived->items[at % derived->count]);
    }
}

/* Runs after the operation has processed a block, so that it sees only the rows that were used. */
static void count_derived(scan *s) {
    const derived_list *derived = s->query->derived;
    for (size_t i = 0; i < derived->count; i++) {
        FOR_EACH_ROW(row, s) {
            count_derived_cells(&s->derived[(size_t)s->groups[row] * derived->count + i],
                                &derived->items[i], row, s->table->people[row]);
        }
    }
}

bool next_block(scan *s) {
    static bool is_selected[BLOCK_ROWS];
    const query *q = s->query;
    if (s->policy->min_subset > 1 && s->subset.rows > 0) count_derived(s);
    if (!read_block(s->table)) {
        check_thresholds(s);
        return false;
    }
    evaluate_derived(q->derived, s->table);
    evaluate_filter(&q->where, s->table, is_selected);
    evaluate_axes(q->by.items, q->by.count, s->table, s->groups);
    for (size_t row = 0; row < s->table->rows; row++) {
        uint32_t person = s->table->people[row];
        bool is_in_holdout = splits_people(q) && is_held_out(&s->holdout, person);
        s->held_out_groups[row] = is_in_holdout && is_selected[row] ? s->groups[row] : NO_CELL;
        if (!is_selected[row]) {
            count_row(&s->outside, person);
            s->groups[row] = NO_CELL;
            continue;
        }
        s->rows_of_person = s->subset.last_person == person ? s->rows_of_person + 1 : 1;
        count_row(&s->subset, person);
        if (splits_people(q)) {
            count_row(&s->holdout_sides[is_in_holdout], person);
            if (is_in_holdout != (q->op == CONCORDANCE)) s->groups[row] = NO_CELL;
        }
        if (q->is_private && s->rows_of_person > q->max_rows) s->groups[row] = NO_CELL;
        if (s->groups[row] != NO_CELL) count_row(&s->group_sizes[s->groups[row]], person);
    }
    return true;
}

void count_undefined(scan *s, size_t row) {
    count_row(&s->undefined, s->table->people[row]);
    s->groups[row] = NO_CELL;
}

/* Counts the cells of the block's held-out rows, except for the rows that are `is_skipped`. */
static void count_held_out(scan *s, term *const *terms, size_t count, const bool *is_skipped) {
    if (s->held_out_terms == NULL) {
        s->held_out_term_count = s->query->group_count * count;
        s->held_out_terms = allocate(s->held_out_term_count, sizeof(held_out_term), "the holdout");
        for (size_t at = 0; at < s->held_out_term_count; at++) {
            s->held_out_terms[at].term = terms[at % count];
        }
    }
    for (size_t row = 0; row < s->table->rows; row++) {
        if (s->held_out_groups[row] == NO_CELL || is_skipped[row]) continue;
        uint32_t person = s->table->people[row];
        for (size_t i = 0; i < count; i++) {
            if (isnan(terms[i]->products[row])) continue;
            held_out_term *held = &s->held_out_terms[(size_t)s->held_out_groups[row] * count + i];
            count_row(&held->present, person);
            if (needs_term_cells(s->policy, terms[i])) {
                count_term_cells(&held->cells, terms[i], row, person);
            }
        }
    }
}

void evaluate_terms(scan *s, term *const *terms, size_t count, bool needs_all,
                    bool (*is_valid)(const query *q, size_t row)) {
    static bool is_missing[BLOCK_ROWS], is_undefined[BLOCK_ROWS];
    size_t rows = s->table->rows;
    memset(is_missing, 0, rows);
    memset(is_undefined, 0, rows);
    for (size_t i = 0; i < count; i++) {
        evaluate_term(terms[i], s->table);
        const double *products = terms[i]->products;
        for (size_t row = 0; row < rows; row++) {
            if (fabs(products[row]) < INFINITY) continue;
            if (isnan(products[row])) is_missing[row] = true;
            else is_undefined[row] = true;
        }
    }
    FOR_EACH_ROW(row, s) {
        if (needs_all && is_missing[row]) {
            s->groups[row] = NO_CELL;
        } else if (is_undefined[row] || (is_valid != NULL && !is_valid(s->query, row))) {
            count_undefined(s, row);
        }
    }
    if (!splits_people(s->query) || s->query->op == CONCORDANCE) return;
    static bool is_skipped[BLOCK_ROWS];
    for (size_t row = 0; row < rows; row++) {
        is_skipped[row] = (needs_all && is_missing[row]) || is_undefined[row] ||
                          (is_valid != NULL && !is_valid(s->query, row));
    }
    count_held_out(s, terms, count, is_skipped);
}
