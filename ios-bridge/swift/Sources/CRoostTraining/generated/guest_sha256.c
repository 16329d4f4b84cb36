/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/base/sha256.c"
