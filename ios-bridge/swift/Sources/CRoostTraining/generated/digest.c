/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "d6a274a59fe18f6a32b12fe64ece1a8ba0d23aa260cfe43ebc686d7df74bc056";
}
