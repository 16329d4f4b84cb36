/* A model's signature: the names, units and scaling of its inputs and outputs. */
#ifndef ROOST_SIGNATURE_H
#define ROOST_SIGNATURE_H

#include "../model/model.h"
#include "../series/window_layout.h"
#include "../tables/table_schema.h"

typedef struct {
    column column;
    bool is_raw; /* for trees: one unscaled value or category index, and NaN if it is missing */
    bool is_exposure;
    double low, high; /* the expected range, after scaling */
    string_list missing, codes, levels; /* from a data dictionary; each code stands for a level */
} input_column;

typedef struct {
    graph_info info; /* also for an MLP */
    bool is_table;
    input_column *inputs;
    size_t count; /* of `inputs`; 0 if the model takes an unnamed vector */
    column output; /* for a graph, only its classes */
    size_t positive; /* a table classifier's class whose probability is reported */
    double threshold; /* the probability from which that class is predicted; 0: none */
    table_schema schema; /* of a table */
    series_layout series; /* of a table */
    window_layout window, forecast;
    string_list names, targets; /* of the inputs, and of those that the model forecasts */
} signature;

/* Reads the signature from a model's file. Fails if the guest cannot serve the model. */
signature read_signature(const model *m, file_bytes file);

#endif
