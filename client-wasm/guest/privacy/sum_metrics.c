#include "sum_metrics.h"

#include <math.h>
#include <string.h>

/* The sum of 2,000 digits is below 2^24, so float32 holds it exactly. */
enum { DIGIT_BITS = 13, BASE = 1 << DIGIT_BITS };
enum { COUNT_DIGITS = 3, VALUE_DIGITS = 12, KEY_DIGITS = 44, FRACTION_BITS = 66, VALUE_BITS = 82 };
/* Where each field of a cell starts. */
enum { ENTRIES, EXCLUDED, WEIGHT, VALUE = WEIGHT + COUNT_DIGITS, KEY = VALUE + VALUE_DIGITS };
enum { CELL_DIGITS = KEY + KEY_DIGITS, BANKS = 4, CELLS_PER_BANK = 24 };
enum { KEY_BYTES = 65, CHECKSUM_BYTES = 4, FLAGS = 9 };

struct metric_table {
    int32_t cells[BANKS * CELLS_PER_BANK][CELL_DIGITS];
};

double power_of_two(int exponent) {
    double power = 1;
    while (exponent-- > 0) power *= 2;
    return power;
}

metric_table *new_table(void) { return allocate(1, sizeof(metric_table), "the table of metrics"); }

static uint32_t crc32_of(const uint8_t *bytes, size_t size) {
    uint32_t crc = UINT32_MAX;
    for (size_t i = 0; i < size; i++) {
        crc ^= bytes[i];
        for (int bit = 0; bit < 8; bit++) crc = (crc >> 1) ^ (crc & 1 ? 0xEDB88320u : 0);
    }
    return ~crc;
}

/* The digits of a number's integer part, least significant first, each with the number's sign. */
static void put_digits(int32_t *to, int count, double number) {
    while (count-- > 0) {
        double unit = power_of_two(DIGIT_BITS * count);
        to[count] = (int32_t)(number / unit);
        number -= to[count] * unit;
    }
}

void add_entry(metric_table *table, enum entry_kind kind, const char *name, size_t weight,
               double value) {
    uint8_t key[KEY_BYTES + CHECKSUM_BYTES] = {(uint8_t)kind};
    memcpy(key + 1, name, strlen(name));
    uint32_t checksum = crc32_of(key, KEY_BYTES);
    for (int i = 0; i < CHECKSUM_BYTES; i++) key[KEY_BYTES + i] = (uint8_t)(checksum >> 8 * i);

    int32_t entry[CELL_DIGITS] = {[ENTRIES] = 1};
    double weighted = (double)weight * value;
    if (fabs(weighted) < power_of_two(VALUE_BITS)) {
        put_digits(entry + WEIGHT, COUNT_DIGITS, (double)weight);
        put_digits(entry + VALUE, VALUE_DIGITS, weighted * power_of_two(FRACTION_BITS));
    } else {
        entry[EXCLUDED] = 1;
    }
    for (size_t bit = 0; bit < 8 * sizeof key; bit++) {
        entry[KEY + bit / DIGIT_BITS] |= (key[bit / 8] >> bit % 8 & 1) << bit % DIGIT_BITS;
    }
    for (uint32_t bank = 0; bank < BANKS; bank++, checksum /= CELLS_PER_BANK) {
        int32_t *cell = table->cells[bank * CELLS_PER_BANK + checksum % CELLS_PER_BANK], carry = 0;
        /* Each field has spare bits, so no carry reaches the next one. */
        for (int i = 0; i < CELL_DIGITS; i++) {
            int32_t digit = cell[i] + entry[i] + carry;
            cell[i] = digit % BASE;
            carry = digit / BASE;
        }
    }
}

static void write_digits(FILE *out, const int32_t *digits, size_t count) {
    float words[CELL_DIGITS];
    for (size_t i = 0; i < count; i++) words[i] = (float)digits[i] / BASE;
    fwrite(words, sizeof *words, count, out);
}

void write_table(FILE *out, const metric_table *table, sum_trailer trailer) {
    for (size_t i = 0; i < BANKS * CELLS_PER_BANK; i++)
        write_digits(out, table->cells[i], CELL_DIGITS);
    /* The magic number, one device, and the flags; the guest never omits a metric. */
    int32_t digits[FLAGS + 2 * COUNT_DIGITS] = {
        7919,
        1093,
        5417,
        1,
        trailer.bits,
        trailer.is_capped,
        false,
        trailer.has_overflow,
        trailer.has_underflow,
    };
    put_digits(digits + FLAGS, COUNT_DIGITS, (double)trailer.samples);
    put_digits(digits + FLAGS + COUNT_DIGITS, COUNT_DIGITS, (double)trailer.base_samples);
    write_digits(out, digits, sizeof digits / sizeof *digits);
}
