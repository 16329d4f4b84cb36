#include "scaffold.h"

#include <stdlib.h>

scaffold_state apply_scaffold(model *m, float strength, float steps) {
    scaffold_state d = {state_open(m, "drift"), steps};
    save_base_parameters(m);
    bool has_changed = false;
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        float *shift = allocate(t->size, sizeof *shift, "the correction");
        float *local_delta = allocate(t->size, sizeof *local_delta, "the previous update");
        state_read(&d.file, shift, t->size); /* the previous base model */
        state_read(&d.file, local_delta, t->size);
        for (size_t k = 0; k < t->size; k++) {
            float global_delta = shift[k] - t->initial[k];
            has_changed = has_changed || global_delta != 0;
            shift[k] =
                strength * (global_delta / (float)d.file.version_gap - local_delta[k]) / d.steps;
        }
        free(local_delta);
        t->state->shift = shift;
    }
    /* The global direction is unknown without stored state, or if the model has not changed. */
    bool can_correct = d.file.is_valid && d.file.version_gap > 0 && has_changed;
    if (can_correct) return d;
    FOR_EACH_TENSOR(t, m) {
        free((void *)t->state->shift);
        t->state->shift = NULL;
    }
    return d;
}

void save_scaffold_state(scaffold_state *d, const model *m) {
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        float *local_delta = allocate(t->size, sizeof *local_delta, "the local update");
        for (size_t k = 0; k < t->size; k++) {
            float corrected = t->state->shift == NULL ? 0 : d->steps * t->state->shift[k];
            local_delta[k] = t->initial[k] - t->state->values[k] - corrected;
        }
        state_write(&d->file, t->initial, t->size);
        state_write(&d->file, local_delta, t->size);
        free(local_delta);
    }
    state_close(&d->file);
}
