/* Writes /out/total, the device's input to secure aggregation (UPDATE-015 and following). */
#ifndef ROOST_SUM_INPUT_H
#define ROOST_SUM_INPUT_H

#include "../training/training.h"

/* Writes the training metrics and each parameter's delta since save_base_parameters(). */
void write_sum_input(const model *m, training_result trained, const hyperparams *h);

/* Writes evaluation metrics, without parameters. */
void write_evaluation_sum_input(metrics result, const hyperparams *h);

#endif
