/* Prints a prediction in the model's names and units, like `roost model answer`. */
#ifndef ROOST_ANSWER_H
#define ROOST_ANSWER_H

#include "signature.h"

/* Prints the members of a JSON object for the finite outputs `z`. */
void print_prediction(const signature *s, const float *sample, const float *z);

/* Returns the prediction of a model with a log link. */
double predict_amount(const signature *s, const float *sample, float score);

#endif
