/* The operation `concordance`: the pair counts of Harrell's C, on the held-out rows of a Cox model.
 *
 * A pair is an event and another row of its stratum that is still at risk and has no event at that
 * time. One sweep from the latest time to the earliest counts the pairs, with a Fenwick tree that
 * holds the rows at risk by the rank of their linear predictor. */
#include <math.h>
#include <stdlib.h>

#include "design.h"
#include "operations.h"
#include "survival_rows.h"

enum pair_kind { CONCORDANT, DISCORDANT, TIED, PAIR_KINDS };

typedef struct {
    double predictor, entry, time;
    uint32_t person, rank; /* rank: of the predictor in the stratum, from 1; ties share one */
    int32_t stratum;
    bool has_event, has_pairs, has_commonest_predictor;
} scored_row;

typedef struct {
    scored_row *items;
    size_t count, capacity;
} row_list;

typedef struct {
    tally used, events, censored, compared_events, uncommon_predictors;
    double pairs[PAIR_KINDS];
} group_counts;

static int by_stratum_and_predictor(const void *first, const void *second) {
    const scored_row *a = *(scored_row *const *)first, *b = *(scored_row *const *)second;
    if (a->stratum != b->stratum) return a->stratum - b->stratum;
    return (a->predictor > b->predictor) - (a->predictor < b->predictor);
}

static int latest_exit_first(const void *first, const void *second) {
    const scored_row *a = *(scored_row *const *)first, *b = *(scored_row *const *)second;
    if (a->time != b->time) return a->time < b->time ? 1 : -1;
    return a->has_event - b->has_event;
}

static int latest_entry_first(const void *first, const void *second) {
    const scored_row *a = *(scored_row *const *)first, *b = *(scored_row *const *)second;
    return (a->entry < b->entry) - (a->entry > b->entry);
}

static row_list read_rows(scan *s) {
    static int32_t strata[BLOCK_ROWS];
    const query *q = s->query;
    design *d = open_design(s);
    row_list list = {0};
    while (next_block(s)) {
        evaluate_survival_rows(s, d->terms, d->term_count, strata);
        FOR_EACH_ROW(row, s) {
            double predictor = linear_predictor(d, load_row(d, row));
            if (!isfinite(predictor)) {
                count_undefined(s, row);
                continue;
            }
            if (list.count == list.capacity) {
                list.capacity += list.capacity / 2 + BLOCK_ROWS;
                list.items =
                    reallocate(list.items, list.capacity, sizeof(scored_row), "the holdout");
            }
            list.items[list.count++] = (scored_row){
                .predictor = predictor,
                .entry = q->entry == NULL ? -INFINITY : written_time(q->entry, row),
                .time = row_time(q, row),
                .person = s->table->people[row],
                .stratum = strata[row],
                .has_event = q->event->products[row] == 1,
            };
        }
    }
    return list;
}

/* Ranks the rows of one stratum, which are sorted by predictor, and marks the largest tie. */
static void rank_rows(scored_row **rows, size_t count) {
    size_t longest = 0, longest_start = 0;
    for (size_t at = 0, start = 0; at < count; at++) {
        if (rows[at]->predictor != rows[start]->predictor) start = at;
        rows[at]->rank = (uint32_t)start + 1;
        if (at - start + 1 > longest) longest = at - start + 1, longest_start = start;
    }
    for (size_t at = 0; at < longest; at++) rows[longest_start + at]->has_commonest_predictor = true;
}

static void add_at_rank(int32_t *tree, size_t size, size_t rank, int32_t change) {
    for (; rank <= size; rank += rank & -rank) tree[rank] += change;
}

static int32_t count_up_to_rank(const int32_t *tree, size_t rank) {
    int32_t rows = 0;
    for (; rank > 0; rank -= rank & -rank) rows += tree[rank];
    return rows;
}

/* Adds the pairs of one stratum, whose rows are ranked. It reorders `exits`. */
static void count_pairs(scored_row **exits, size_t count, double *pairs) {
    scored_row **entries = allocate(count, sizeof *entries, "the holdout");
    int32_t *at_risk = allocate(count + 1, sizeof *at_risk, "the holdout");
    for (size_t at = 0; at < count; at++) entries[at] = exits[at];
    qsort(exits, count, sizeof *exits, latest_exit_first);
    qsort(entries, count, sizeof *entries, latest_entry_first);
    for (size_t at = 0, added = 0, removed = 0; at < count; at++) {
        scored_row *event = exits[at];
        if (!event->has_event) continue;
        for (; latest_exit_first(exits + added, exits + at) < 0; added++) {
            add_at_rank(at_risk, count, exits[added]->rank, 1);
        }
        /* The event's own entry precedes its time, which ends this loop. */
        for (; entries[removed]->entry >= event->time; removed++) {
            add_at_rank(at_risk, count, entries[removed]->rank, -1);
        }
        int32_t all = (int32_t)(added - removed), lower = count_up_to_rank(at_risk, event->rank - 1);
        int32_t not_higher = count_up_to_rank(at_risk, event->rank);
        pairs[CONCORDANT] += lower, pairs[TIED] += not_higher - lower;
        pairs[DISCORDANT] += all - not_higher;
        event->has_pairs = all > 0;
    }
    free(entries);
    free(at_risk);
}

static void count_strata(row_list list, int32_t strata_per_group, group_counts *groups) {
    scored_row **sorted = allocate(list.count, sizeof *sorted, "the holdout");
    for (size_t at = 0; at < list.count; at++) sorted[at] = &list.items[at];
    qsort(sorted, list.count, sizeof *sorted, by_stratum_and_predictor);
    for (size_t start = 0, end = 0; start < list.count; start = end) {
        int32_t stratum = sorted[start]->stratum;
        while (end < list.count && sorted[end]->stratum == stratum) end++;
        rank_rows(sorted + start, end - start);
        count_pairs(sorted + start, end - start, groups[stratum / strata_per_group].pairs);
    }
}

static void check_group(const policy *p, const group_counts *group) {
    check_subset(p, group->used, "the held-out complete rows", "");
    check_cell(p, group->events, "the held-out events", "");
    check_cell(p, group->censored, "the held-out censored rows", "");
    check_cell(p, group->compared_events, "the held-out events that have a pair", "");
    /* Otherwise the pairs that are not tied would rank the times of a few people. */
    check_subset(p, group->uncommon_predictors, "the held-out rows whose risk is not tied", "");
}

double concordance_size(const query *q) {
    (void)q;
    return 2 * TALLY_SIZE + 1 + PAIR_KINDS * REAL_SIZE;
}

void run_concordance(scan *s, result *out) {
    const query *q = s->query;
    int32_t strata_per_group = (int32_t)count_cells(&q->strata);
    group_counts *groups = allocate(q->group_count, sizeof *groups, "the holdout");
    size_t stratum_count = q->group_count * (size_t)strata_per_group;
    tally *strata = allocate(stratum_count, sizeof *strata, "the holdout");
    row_list list = read_rows(s);
    count_strata(list, strata_per_group, groups);
    for (size_t at = 0; at < list.count; at++) {
        const scored_row *row = &list.items[at];
        group_counts *group = &groups[row->stratum / strata_per_group];
        count_row(&strata[row->stratum], row->person);
        count_row(&group->used, row->person);
        count_row(row->has_event ? &group->events : &group->censored, row->person);
        if (row->has_pairs) count_row(&group->compared_events, row->person);
        if (!row->has_commonest_predictor) count_row(&group->uncommon_predictors, row->person);
    }
    for (const group_counts *group = groups; group < groups + q->group_count; group++) {
        check_group(s->policy, group);
        put_tally(out, group->used);
        put_tally(out, group->compared_events);
        put_number(out, group->compared_events.rows > 0);
        put_reals(out, group->pairs, PAIR_KINDS);
    }
    for (size_t at = 0; at < stratum_count; at++) {
        check_subset(s->policy, strata[at], "the held-out rows of a stratum", "");
    }
}
