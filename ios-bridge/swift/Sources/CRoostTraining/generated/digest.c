/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "b0f3c7e220e90684743e469a06bfc21682a583dc270115ddef6e3f714b63c995";
}
