#include "purposes.h"

#include <stdlib.h>
#include <string.h>

bool is_limited_to_purposes(void) { return getenv("ROOST_PURPOSES") != NULL; }

/* Returns 0 for a purpose that is not listed. */
static unsigned long allowed_level(const char *name) {
    size_t length = strlen(name);
    for (const char *at = getenv("ROOST_PURPOSES"); *at != '\0'; at += *at == ',') {
        if (strncmp(at, name, length) == 0 && at[length] == ':')
            return strtoul(at + length + 1, NULL, 10);
        at += strcspn(at, ",");
    }
    return 0;
}

void require_purpose(const char *name, unsigned level, const char *what) {
    if (!is_limited_to_purposes() || allowed_level(name) >= level) return;
    fail(EXIT_REFUSED, "the owner's terms do not cover %s [needs %s]", what, name);
}
