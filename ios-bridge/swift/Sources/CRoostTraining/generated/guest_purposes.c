/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/privacy/purposes.c"
