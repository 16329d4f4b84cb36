#include "survival_rows.h"

#include <math.h>

#include "design.h"
#include "operations.h"

double written_time(const term *t, size_t row) {
    return as_written(t->factors[0].condition.field->column, t->products[row]) + 0.0;
}

double row_time(const query *q, size_t row) {
    if (q->entry != NULL) return written_time(q->time, row);
    double time = q->time->products[row];
    if (q->time_step == 0) return time + 0.0; /* -0 must hash like 0 */
    double steps = ceil(time / q->time_step);
    const table_column *source = q->time->factors[0].condition.field->column;
    return (as_stored(source, (steps - 1) * q->time_step) >= time ? steps - 1 : steps) + 0.0;
}

static bool is_valid_row(const query *q, size_t row) {
    return has_valid_event(q, row) && prior_weight(q, row) > 0 &&
           (q->entry == NULL || written_time(q->entry, row) < written_time(q->time, row));
}

void evaluate_survival_rows(scan *s, term *const *terms, size_t count, int32_t *strata) {
    const axis_list *axes = &s->query->strata;
    int32_t strata_per_group = (int32_t)count_cells(axes);
    evaluate_axes(axes->items, axes->count, s->table, strata);
    for (size_t row = 0; row < s->table->rows; row++) {
        if (strata[row] == NO_CELL) s->held_out_groups[row] = NO_CELL;
    }
    FOR_EACH_ROW(row, s) {
        if (strata[row] == NO_CELL) s->groups[row] = NO_CELL;
        else strata[row] += s->groups[row] * strata_per_group;
    }
    evaluate_terms(s, terms, count, true, is_valid_row);
}
