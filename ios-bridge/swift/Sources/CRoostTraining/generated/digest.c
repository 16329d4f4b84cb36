/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "f70c2c60f085bdcf0e1956f9058032d0a65a9e45d3748d15a8c0067c8393fe12";
}
