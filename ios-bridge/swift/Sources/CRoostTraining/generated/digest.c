/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "8eef11c2e5fdbac325e9450aa378c1dc91a7f9721cb81b8b8f1a040f928c17a1";
}
