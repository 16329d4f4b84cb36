/* Inference with gradient-boosted trees. specs/models.md defines the file format. */
#ifndef ROOST_ENSEMBLE_H
#define ROOST_ENSEMBLE_H

#include "../formats/safetensors.h"
#include "../tables/table_schema.h"

typedef struct tree_ensemble tree_ensemble;

bool is_tree_file(const tensor_file *f);

/* Reads the trees, and fails unless they are valid and fit the file's schema. */
tree_ensemble *read_tree_ensemble(const tensor_file *f);

/* Return the number of input columns, and the number of classes (1 for regression). */
const table_schema *tree_schema(const tree_ensemble *e);
size_t tree_input_count(const tree_ensemble *e);
size_t tree_output_count(const tree_ensemble *e);

/* Writes the outputs that a table's MLP would have: a logit per class, or the standardized
 * prediction. `row` holds a number or category index per column, and NaN for a missing value. */
void compute_tree_outputs(const tree_ensemble *e, const float *row, float *outputs);

#endif
