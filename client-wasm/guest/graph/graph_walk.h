/* Iteration over a contiguous result together with up to three strided operands, run by run. */
#ifndef ROOST_GRAPH_WALK_H
#define ROOST_GRAPH_WALK_H

#include "graph.h"

enum { WALK_OPERANDS = 3 };

typedef struct {
    size_t length; /* the elements in each run */
    size_t step[WALK_OPERANDS]; /* each operand's stride within a run */
    size_t position; /* where the current run starts in the result */
    size_t offset[WALK_OPERANDS]; /* where it starts in each operand */

    /* The remaining axes, innermost first. */
    size_t rank;
    struct {
        size_t size, index, strides[WALK_OPERANDS];
    } axes[GRAPH_MAX_RANK];
} graph_walk;

typedef struct {
    size_t of[WALK_OPERANDS][GRAPH_MAX_RANK];
} walk_strides;

/* Starts at the first run. Axes that are contiguous in all operands are merged into longer runs. */
graph_walk graph_walk_start(const graph_shape *shape, const walk_strides *strides);

/* Advances to the next run. Returns false after the last one. */
bool graph_walk_next(graph_walk *w);

#endif
