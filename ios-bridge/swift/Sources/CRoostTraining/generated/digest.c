/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "506c91c78b7d616abf8da47c0f61d78777e3b1c5045b86392dbe528be7359a0a";
}
