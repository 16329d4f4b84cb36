/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/tables/log_link.c"
