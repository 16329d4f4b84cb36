/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "a65c70b14fa05ebbc56addf750ea100644dba79dbb07eff22fc20a58ae751e3c";
}
