/* The predictions and the loss of a model with a log link (MODEL-140, MODEL-141). */
#ifndef ROOST_LOG_LINK_H
#define ROOST_LOG_LINK_H

#include "table_schema.h"

/* Returns a row's exposure, given its encoded inputs; 1 if the model has no exposure column. */
double row_exposure(const table_schema *schema, const float *inputs, bool is_raw);

/* Returns the prediction per unit of exposure, given the model's output. */
double rate_of(float score);

/* Returns the Poisson or Tweedie deviance of a row's observed rate, weighted by its exposure. */
double row_deviance(double variance_power, double label, double exposure, float score);

#endif
