/* Matches different spellings of the same category name. */
#ifndef ROOST_TEXT_MATCH_H
#define ROOST_TEXT_MATCH_H

#include "../base/common.h"

/* Returns whether two strings differ only in case, whitespace, full-width forms or trailing
 * periods. Both must be valid UTF-8. */
bool texts_match(const char *one, const char *other);

/* Maps "0" and "1" to "no" and "yes", and vice versa. Returns NULL for any other string. */
const char *boolean_synonym(const char *word);

#endif
