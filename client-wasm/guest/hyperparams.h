/* The HYPERPARAMS environment variable: a JSON object. */
#ifndef ROOST_HYPERPARAMS_H
#define ROOST_HYPERPARAMS_H

#include "common.h"

enum { NAME_CAPACITY = 65 };

/* How to train with differential privacy. */
typedef struct {
    double noise; /* its standard deviation on a step's sum, in units of `clip` */
    double rate; /* each sample's chance to be in a step */
    size_t steps;
    double clip; /* the length to which a sample's gradient is cut */
    double count_noise; /* its standard deviation on the number of samples */
} dp_sgd;

typedef struct {
    size_t epochs; /* passes over the data, 1 .. 100,000 */
    float lr; /* step size, above 0, at most 1,000 */
    size_t batch_size; /* samples per step, 1 .. 1,048,576 */
    float momentum; /* 0 .. below 1 */
    float weight_decay; /* 0 .. 1,000; on weights and biases alike */
    float proximal_mu; /* FedProx's mu, 0 .. 1,000 */
    float scaffold; /* how much of a device's drift is corrected, 0 .. 1 */
    double scale; /* multiplies x; above 0, at most 1e12 */
    double holdout; /* share of the samples that measure the base model, 0 .. 0.5 */
    size_t holdout_from; /* smaller data sets hold nothing out */
    double checkpoint_s; /* seconds between two checkpoints; below 0: by the model's size */
    bool has_seed; /* else the seed derives from ROUND_ID and PROPLET_ID */
    uint64_t seed;
    char dataset[NAME_CAPACITY]; /* the folder below /data */
    bool is_private; /* then `dp` stands in the place of epochs, batch_size and seed */
    dp_sgd dp;
    size_t steps; /* from STEPS, in the place of epochs; 0: there is none */
    float update_scale; /* from UPDATE_SCALE: multiplies what these steps changed */
} hyperparams;

/* `text` may be NULL or blank: all defaults. */
hyperparams parse_hyperparams(const char *text);

/* Takes in STEPS and UPDATE_SCALE, which are this device's own; each may be NULL or empty. */
void parse_steps(hyperparams *h, const char *steps, const char *update_scale);

#endif
