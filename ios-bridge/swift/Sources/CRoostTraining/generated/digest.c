/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "9095cd51d049af74ddb606a27fc820ee98c59bdf1071c37db8f2ebdb113d9c1d";
}
