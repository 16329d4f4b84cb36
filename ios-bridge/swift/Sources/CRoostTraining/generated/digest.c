/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "9b242cfa231b4d9815ef6c6af3dcab58467904c4a14f9a5d2a387536113444b7";
}
