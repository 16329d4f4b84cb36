/* The `predict` command: classes, next tokens, anomaly scores or values, in /out/predictions.
 *
 * It reads the task's input `x`, or else predict.npy in the dataset. It never reads x.npy: a model
 * can copy its input to its output, and permission to train must not expose the samples. */
#ifndef ROOST_PREDICT_H
#define ROOST_PREDICT_H

/* `argument` is the number of most probable classes to list, "raw" for the model's outputs as
 * float32, or NULL. */
void run_prediction(const char *argument);

#endif
