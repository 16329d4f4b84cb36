/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "b915fa451e179323c713b8dfb68d40130de0112ade57bc92a1ed40159415c01f";
}
