#include "graph_walk.h"

#include <string.h>

graph_walk graph_walk_start(const graph_shape *shape, const walk_strides *strides) {
    graph_walk w = {.length = 1};
    for (size_t axis = shape->rank; axis-- > 0;) {
        if (shape->sizes[axis] == 1) continue;
        bool is_mergeable = w.rank > 0;
        for (size_t k = 0; k < WALK_OPERANDS && is_mergeable; k++) {
            uint64_t span = (uint64_t)w.axes[w.rank - 1].strides[k] * w.axes[w.rank - 1].size;
            is_mergeable = strides->of[k][axis] == span;
        }
        if (is_mergeable) {
            w.axes[w.rank - 1].size *= shape->sizes[axis];
            continue;
        }
        for (size_t k = 0; k < WALK_OPERANDS; k++) w.axes[w.rank].strides[k] = strides->of[k][axis];
        w.axes[w.rank++].size = shape->sizes[axis];
    }
    if (w.rank > 0) {
        w.length = w.axes[0].size;
        memcpy(w.step, w.axes[0].strides, sizeof w.step);
        memmove(w.axes, w.axes + 1, --w.rank * sizeof *w.axes);
    }
    return w;
}

bool graph_walk_next(graph_walk *w) {
    w->position += w->length;
    for (size_t axis = 0; axis < w->rank; axis++) {
        const size_t *strides = w->axes[axis].strides;
        if (++w->axes[axis].index < w->axes[axis].size) {
            for (size_t k = 0; k < WALK_OPERANDS; k++) w->offset[k] += strides[k];
            return true;
        }
        w->axes[axis].index = 0;
        for (size_t k = 0; k < WALK_OPERANDS; k++) {
            w->offset[k] -= (w->axes[axis].size - 1) * strides[k];
        }
    }
    return false;
}
