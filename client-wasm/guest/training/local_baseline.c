#include "local_baseline.h"

#include <errno.h>
#include <string.h>

#include "persistent_state.h"

/* Steps alternate between two files, so that an interrupted or repeated one still has its input. */
static const char *const slots[2] = {"local0", "local1"};

/* The start of a file: the experiment and the round that produced the model. */
typedef struct {
    char text[96];
} label;

static label label_of(const char *round_id, size_t round) {
    label result = {{0}};
    snprintf(result.text, sizeof result.text, "%zu %.*s", round, (int)strcspn(round_id, ":"),
             round_id);
    return result;
}

static state_file locate(const model *m, int slot) {
    state_file state = {0};
    state_set_path(&state, m->uri, slots[slot]);
    return state;
}

static bool load(model *m, int slot, label wanted) {
    state_file state = locate(m, slot);
    FILE *in = fopen(state.path, "rb");
    if (in == NULL) return false;
    label stored;
    bool is_loaded =
        fread(&stored, sizeof stored, 1, in) == 1 && memcmp(&stored, &wanted, sizeof stored) == 0;
    FOR_EACH_TENSOR(t, m) {
        if (!is_loaded || t->role == GRAPH_FROZEN) continue;
        is_loaded = fread(t->state->values, sizeof(float), t->size, in) == t->size;
    }
    fclose(in);
    return is_loaded;
}

static void store(const model *m, int slot, label name) {
    state_file state = locate(m, slot);
    state.file = fopen(state.path, "wb");
    if (state.file == NULL) {
        fail(EXIT_RESOURCES, "cannot store the local baseline in %s: %s; check ROOST_KEEP_MB",
             state.path, strerror(errno));
    }
    fwrite(&name, sizeof name, 1, state.file);
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_FROZEN) fwrite(t->state->values, sizeof(float), t->size, state.file);
    }
    state_close(&state);
}

metrics run_local_step(model *m, const dataset *data, const hyperparams *h, const char *round_id,
                       uint64_t seed) {
    int slot = 0;
    label previous = label_of(round_id, h->local.previous);
    if (h->local.previous == 0) {
        state_file stale = locate(m, slot);
        remove(stale.path);
    } else if (!load(m, slot, previous) && !load(m, ++slot, previous)) {
        fail(EXIT_RESOURCES, "cannot continue the local baseline: its model was deleted from the "
                             "device's storage; raise ROOST_KEEP_MB, and repeat the experiment");
    }
    training_result result = {0};
    if (h->local.round == 0) {
        result.base = evaluate_held_out(m, data, h);
    } else {
        result = train(m, data, h, seed);
        store(m, 1 - slot, label_of(round_id, h->local.round));
    }
    add_extra(&result.base, LOCAL_BASELINE, (double)result.last.num_samples);
    return result.base;
}
