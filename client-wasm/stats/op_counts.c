/* The operations `counts` and `survival`: people and rows per cell. */
#include "comparison.h"
#include "operations.h"

double counts_size(const query *q) {
    if (q->pooled != NULL) return (double)q->grid_count * CODING_FLAGS;
    double cells = 0;
    for (size_t i = 0; i < q->grid_count; i++) cells += count_cells(&q->grids[i]->axes) + 1;
    return cells * (q->is_private ? 1 : TALLY_SIZE);
}

/* One grid in one group. */
typedef struct {
    tally present, missing;
    tally *cells;
} grid_counts;

static void put_grid(const policy *p, const grid *g, const grid_counts *counts,
                     const double *pooled, result *out) {
    const char *name = g->axes.count > 0 ? g->axes.items[0].field->name : "the group";
    size_t size = (size_t)count_cells(&g->axes);
    check_subset(p, counts->present, "the rows with a value of ", name);
    for (size_t cell = 0; cell < size; cell++) {
        /* check_query() accepts a fine grid only if the owner exempted its bins. */
        if (!g->is_fine) check_cell(p, counts->cells[cell], "a cell of ", name);
        if (pooled == NULL) put_tally(out, counts->cells[cell]);
    }
    if (pooled == NULL) put_tally(out, counts->missing);
    else put_coding_flag(out, counts->present, counts->cells, size - 1, pooled);
}

void run_counts(scan *s, result *out) {
    static int32_t cells[BLOCK_ROWS];
    const query *q = s->query;
    size_t grids = q->grid_count, count = q->group_count * grids;
    grid_counts *all = allocate(count, sizeof *all, "the counts");
    for (size_t at = 0; at < count; at++) {
        size_t size = (size_t)count_cells(&q->grids[at % grids]->axes);
        all[at].cells = allocate(size, sizeof(tally), "the counts");
    }
    while (next_block(s)) {
        for (size_t i = 0; i < grids; i++) {
            evaluate_axes(q->grids[i]->axes.items, q->grids[i]->axes.count, s->table, cells);
            FOR_EACH_ROW(row, s) {
                grid_counts *counts = &all[(size_t)s->groups[row] * grids + i];
                uint32_t person = s->table->people[row];
                count_row(cells[row] == NO_CELL ? &counts->missing : &counts->present, person);
                if (cells[row] != NO_CELL) count_row(&counts->cells[cells[row]], person);
            }
        }
    }
    for (size_t at = 0; at < count; at++) {
        put_grid(s->policy, q->grids[at % grids], &all[at], q->pooled ? q->pooled[at] : NULL, out);
    }
}

typedef struct {
    tally events, censored;
} time_bin;

double survival_size(const query *q) {
    return (double)axis_cells(&q->time_bins) * count_cells(&q->curves) * 2 * TALLY_SIZE;
}

void run_survival(scan *s, result *out) {
    static int32_t time_cells[BLOCK_ROWS], curve_cells[BLOCK_ROWS];
    const query *q = s->query;
    size_t times = axis_cells(&q->time_bins), curves = (size_t)count_cells(&q->curves);
    time_bin *bins = allocate(q->group_count * times * curves, sizeof *bins, "the survival table");
    tally *used = allocate(q->group_count * curves, sizeof *used, "the survival table");
    while (next_block(s)) {
        evaluate_axes(&q->time_bins, 1, s->table, time_cells);
        evaluate_axes(q->curves.items, q->curves.count, s->table, curve_cells);
        FOR_EACH_ROW(row, s) {
            if (time_cells[row] == NO_CELL || curve_cells[row] == NO_CELL) s->groups[row] = NO_CELL;
        }
        evaluate_terms(s, &q->event, 1, true, has_valid_event);
        FOR_EACH_ROW(row, s) {
            size_t group = (size_t)s->groups[row], curve = (size_t)curve_cells[row];
            /* Follow-up ends at the last edge: a later time is censored in the last bin. */
            bool is_late = (size_t)time_cells[row] == times - 1;
            size_t time = (size_t)time_cells[row] - is_late;
            time_bin *bin = &bins[(group * times + time) * curves + curve];
            bool has_event = q->event->products[row] == 1 && !is_late;
            count_row(has_event ? &bin->events : &bin->censored, s->table->people[row]);
            count_row(&used[group * curves + curve], s->table->people[row]);
        }
    }
    for (size_t at = 0; at < q->group_count * curves; at++) {
        check_subset(s->policy, used[at], "a survival curve", "");
    }
    for (size_t at = 0; at < q->group_count * times * curves; at++) {
        check_cell(s->policy, bins[at].events, "the events of a time bin", "");
        check_cell(s->policy, bins[at].censored, "the censored rows of a time bin", "");
        put_tally(out, bins[at].events);
        put_tally(out, bins[at].censored);
    }
}
