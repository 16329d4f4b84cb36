/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "701c8990fe104610366578c9f6c87e0348180241ebfdb78e589be62eab0f8445";
}
