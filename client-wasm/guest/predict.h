/* The `predict` command: classes, next tokens, anomaly scores or values, in /out/predictions.
 *
 * It reads the task's input `x`, or else predict.npy in the dataset. It never reads x.npy: a model
 * can copy its input to its output, and permission to train must not expose the samples. For the
 * same reason, no purpose covers predict.npy. */
#ifndef ROOST_PREDICT_H
#define ROOST_PREDICT_H

#include "model/model.h"

/* `argument` is the number of most probable classes to list, "raw" for the model's outputs as
 * float32, or NULL. */
void run_prediction(const char *argument);

/* Describes any model in a graph's terms. */
graph_info describe_model(const model *m);

/* Returns the best class that ranks after `previous`, or the best of all if that is `count`. */
size_t next_best(const float *z, size_t count, size_t previous);

/* Returns the mean squared error of an autoencoder's reconstruction. */
double anomaly_score(const graph_info *info, const float *input, const float *z);

/* Write the JSON members "values" and "classes". */
void put_values(FILE *out, const graph_info *info, const float *z);
void put_position_classes(FILE *out, const float *z, size_t count, size_t positions);

#endif
