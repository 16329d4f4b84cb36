/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/privacy/fixed_point.c"
