#include "label_shares.h"

#include <math.h>
#include <stdlib.h>

#include "../data/people.h"

typedef struct {
    size_t rows, people, previous; /* previous: see is_new_person() */
} group;

static void add_row(group *g, const dataset *data, size_t row) {
    g->rows++;
    g->people += is_new_person(data->people, row, &g->previous);
}

static bool is_rare(const group *g) { return g->rows > 0 && g->people < MIN_PEOPLE; }

/* Returns the index of a row's group. The classes that the model lacks form one more group. */
static size_t group_of(const dataset *data, size_t row) {
    return data->labels[row] < data->classes ? data->labels[row] : data->classes;
}

/* Returns the rows to report for all `count` rare classes together. */
static double blurred_rows(const group *rare, size_t count, const group *all, const group *largest) {
    if (is_rare(largest)) return (double)rare->rows; /* no common class can make up a difference */
    /* An equal number of rows and classes would reveal that each class has one. */
    double rows = (double)(rare->rows > count ? rare->rows : count + 1);
    if (rare->people < MIN_PEOPLE) rows = MIN_PEOPLE / 2.0 * (double)all->rows / (double)all->people;
    return fmin(rows, (double)(rare->rows + largest->rows) / 2);
}

label_shares measure_label_shares(const dataset *data, const sample_set *s) {
    size_t count = data->classes, rare_count = 0, largest = 0;
    if (count == 0) return (label_shares){0};
    group *groups = allocate(count + 1, sizeof *groups, "the label shares"), all = {0}, rare = {0};
    for (size_t i = 0; i < s->count; i++) {
        if (data->labels[s->order[i]] == IGNORED_LABEL) continue;
        add_row(&all, data, s->order[i]);
        add_row(&groups[group_of(data, s->order[i])], data, s->order[i]);
    }
    for (size_t i = 0; i < s->count; i++) {
        size_t row = s->order[i];
        if (data->labels[row] != IGNORED_LABEL && is_rare(&groups[group_of(data, row)]))
            add_row(&rare, data, row);
    }
    for (size_t k = 0; k <= count; k++) {
        rare_count += is_rare(&groups[k]);
        bool is_common = groups[k].people >= MIN_PEOPLE;
        bool has_common = groups[largest].people >= MIN_PEOPLE;
        if (is_common == has_common ? groups[k].rows > groups[largest].rows : is_common) largest = k;
    }
    bool has_no_common_class = is_rare(&groups[largest]);
    if (has_no_common_class && data->people != NULL) {
        /* A few people can have many rows, for which equal shares would be a false baseline. */
        dataset by_rows = *data;
        by_rows.people = NULL;
        free(groups);
        return measure_label_shares(&by_rows, s);
    }
    double total = all.rows > 0 ? (double)all.rows : 1;
    double blurred = rare_count > 0 ? blurred_rows(&rare, rare_count, &all, &groups[largest]) : 0;
    double *shares = allocate(count + 1, sizeof *shares, "the label shares");
    for (size_t k = 0; k <= count; k++) {
        double rows = (double)groups[k].rows + (k == largest ? (double)rare.rows - blurred : 0);
        shares[k] = (is_rare(&groups[k]) ? blurred / (double)rare_count : rows) / total;
    }
    double majority = has_no_common_class ? NAN : (double)groups[largest].rows / total;
    label_shares result = {shares, majority, shares[largest]};
    free(groups);
    return result;
}

void align_accuracy(metrics *result, const label_shares *labels) {
    if (labels->shares != NULL && result->score_value == labels->majority)
        result->score_value = labels->reported_majority;
}
