/* Adds vectors and masks for secure sums: masks OUT COUNT STEP...
 *
 * Writes COUNT little-endian values to OUT, each the sum of all steps modulo 2^32. OUT must not be
 * one of the input files.
 *
 *   f32:LIMIT:STEPS:PATH   add a file of float32 values in fixed point, with 1.0 encoded as STEPS;
 *                          rounds to nearest, so that rounding errors tend to cancel
 *   u32:OFFSET:PATH        add a file of uint32 values that start at byte OFFSET
 *   +KEY  -KEY             add or subtract the mask of a key (64 hexadecimal digits): its ChaCha20
 *                          keystream (RFC 8439, nonce 0, block counter from 0) as uint32 values
 *   @FIRST                 start at this index of each file and mask, a multiple of 16, so that
 *                          several processes can split one sum
 *   /STEPS                 write float32: the total as int32, divided by STEPS
 *
 * Exit codes: 2 invalid arguments or file, 3 a value is not finite, 4 a value exceeds LIMIT. OUT is
 * removed on failure. Error messages leave the device, so they never contain a value or a key.
 *
 * A host with access to the module's memory can call the exported functions instead of using files.
 *
 * Released devices pin masks.wasm by digest, so an edit must not change the compiled bytes. That
 * includes the text of the error messages.
 */
#include <errno.h>
#include <fcntl.h>
#include <float.h>
#include <math.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef __wasm__
#define EXPORTED(name) __attribute__((export_name(#name)))
#else
#define EXPORTED(name) static
#endif

enum exit_code { EXIT_BAD_INPUT = 2, EXIT_NOT_FINITE = 3, EXIT_OUT_OF_RANGE = 4 };

enum {
    BLOCK = 16, /* 32-bit words in a ChaCha20 block */
    LANES = 4, /* blocks generated in parallel */
    /* Values processed through all steps at a time. A chunk stays in cache across thousands of
     * keys. Input files are reopened for each chunk, because a server may sum more files than it
     * can keep open. Smaller chunks are slower, because Wasm engines pass each file operation to
     * another thread. */
    CHUNK = 1 << 17,
};

/* The keystream ends where ChaCha20's 32-bit block counter overflows. */
static const uint64_t MAX_COUNT = (uint64_t)BLOCK << 32;

/* Adding this to a double leaves the nearest integer in its low 32 bits. */
static const double ROUNDER = 0x1.8p52;

typedef uint32_t lanes __attribute__((vector_size(4 * LANES)));
typedef float float_lanes __attribute__((vector_size(4 * LANES)));
typedef double double_lanes __attribute__((vector_size(4 * LANES)));
typedef __typeof__((double_lanes){0} > 0) double_mask;
typedef uint8_t byte_lanes __attribute__((vector_size(4 * LANES)));

typedef struct {
    const char *path, *limit_text;
    uint64_t offset;
    double limit, steps; /* steps is 0 for a file of uint32 numbers */
} input;

typedef struct {
    uint32_t words[8];
    uint32_t flip; /* all ones to subtract: a - b is ~(~a + b) */
} mask;

typedef struct {
    uint64_t first, count;
    double divisor; /* 0: write the total as uint32 */
    input *inputs;
    mask *masks;
    size_t input_count, mask_count;
} job;

static union {
    uint32_t numbers[CHUNK];
    float floats[CHUNK];
    lanes groups[CHUNK / LANES];
} total, operand;

static const char *partial_output; /* OUT once it is created; removed on failure */

/* Exits with a one-line message, restricted to printable ASCII because paths are untrusted. */
static _Noreturn void fail(enum exit_code code, const char *const *parts) {
    char line[512] = "error: ";
    size_t length = strlen(line);
    for (; *parts != NULL; parts++) {
        for (const char *c = *parts; *c != '\0' && length < sizeof line - 1; c++) {
            line[length++] = *c < ' ' || *c > '~' ? '?' : *c;
        }
    }
    line[length++] = '\n';
    write(STDERR_FILENO, line, length);
    if (partial_output != NULL) unlink(partial_output);
    exit(code);
}

/* Avoids printf, which would make the module a third larger. */
#define FAIL(code, ...) fail(code, (const char *const[]){__VA_ARGS__, NULL})

static const char *decimal(uint64_t value) {
    static char text[21];
    char *at = text + sizeof text - 1;
    do *--at = (char)('0' + value % 10);
    while ((value /= 10) != 0);
    return at;
}

/* Mask generation */

/* Unrolling keeps the state in registers, which is twice as fast. */
#define UNROLLED _Pragma("GCC unroll 16")

static inline lanes rotate(lanes x, int bits) { return x << bits | x >> (32 - bits); }

/* Byte-aligned rotations take one shuffle instead of three instructions. */
static inline lanes rotate_16(lanes x) {
    byte_lanes b = (byte_lanes)x;
    return (lanes)__builtin_shufflevector(b, b, 2, 3, 0, 1, 6, 7, 4, 5, 10, 11, 8, 9, 14, 15, 12,
                                          13);
}

static inline lanes rotate_8(lanes x) {
    byte_lanes b = (byte_lanes)x;
    return (lanes)__builtin_shufflevector(b, b, 3, 0, 1, 2, 7, 4, 5, 6, 11, 8, 9, 10, 15, 12, 13,
                                          14);
}

static inline void quarter_round(lanes *a, lanes *b, lanes *c, lanes *d) {
    *a += *b, *d = rotate_16(*d ^ *a);
    *c += *d, *b = rotate(*b ^ *c, 12);
    *a += *b, *d = rotate_8(*d ^ *a);
    *c += *d, *b = rotate(*b ^ *c, 7);
}

/* Transposes four words of four blocks (one block per lane) and adds them in keystream order. */
static inline void add_words(lanes *to, const lanes *w, lanes flip) {
    lanes a = __builtin_shufflevector(w[0], w[1], 0, 4, 1, 5);
    lanes b = __builtin_shufflevector(w[2], w[3], 0, 4, 1, 5);
    lanes c = __builtin_shufflevector(w[0], w[1], 2, 6, 3, 7);
    lanes d = __builtin_shufflevector(w[2], w[3], 2, 6, 3, 7);
    const lanes blocks[LANES] = {
        __builtin_shufflevector(a, b, 0, 1, 4, 5), __builtin_shufflevector(a, b, 2, 3, 6, 7),
        __builtin_shufflevector(c, d, 0, 1, 4, 5), __builtin_shufflevector(c, d, 2, 3, 6, 7)};
    UNROLLED for (int i = 0; i < LANES; i++) to[i * 4] = ((to[i * 4] ^ flip) + blocks[i]) ^ flip;
}

/* Adds the keystream, starting at `block`, to the total. May write up to the next multiple of 64
 * values. */
static void add_mask(const mask *m, uint32_t block, size_t count) {
    lanes start[BLOCK] = {{0}};
    const uint32_t constants[4] = {0x61707865, 0x3320646E, 0x79622D32, 0x6B206574};
    for (int i = 0; i < 4; i++) start[i] += constants[i];
    for (int i = 0; i < 8; i++) start[4 + i] += m->words[i];
    start[12] = (lanes){0, 1, 2, 3} + block;
    const lanes flip = (lanes){0} + m->flip;
    for (size_t at = 0; at < count; at += BLOCK * LANES, start[12] += LANES) {
        lanes s[BLOCK];
        UNROLLED for (int i = 0; i < BLOCK; i++) s[i] = start[i];
        for (int round = 0; round < 20; round += 2) {
            UNROLLED for (int i = 0; i < 4; i++) {
                quarter_round(s + i, s + 4 + i, s + 8 + i, s + 12 + i);
            }
            UNROLLED for (int i = 0; i < 4; i++) {
                int j = (i + 1) % 4, k = (i + 2) % 4, l = (i + 3) % 4;
                quarter_round(s + i, s + 4 + j, s + 8 + k, s + 12 + l);
            }
        }
        UNROLLED for (int i = 0; i < BLOCK; i++) s[i] += start[i];
        lanes *to = (lanes *)(total.numbers + at);
        UNROLLED for (int i = 0; i < 4; i++) add_words(to + i, s + 4 * i, flip);
    }
}

/* Files */

static void read_operand(const input *in, uint64_t first, size_t count) {
    int file = open(in->path, O_RDONLY);
    if (file < 0) {
        FAIL(EXIT_BAD_INPUT, "cannot open ", in->path, ": ", strerror(errno),
             "; name a file that this program was given");
    }
    size_t size = count * sizeof *operand.numbers, done = 0;
    while (done < size) {
        off_t at = (off_t)(in->offset + first * sizeof *operand.numbers + done);
        ssize_t got = pread(file, (char *)operand.numbers + done, size - done, at);
        if (got < 0) FAIL(EXIT_BAD_INPUT, "cannot read ", in->path, ": ", strerror(errno));
        if (got == 0) {
            FAIL(EXIT_BAD_INPUT, in->path, " ends before number ",
                 decimal(first + done / sizeof *operand.numbers),
                 "; give a file with all numbers, or a smaller COUNT");
        }
        done += (size_t)got;
    }
    close(file);
}

static _Noreturn void fail_out_of_range(const input *in, uint64_t first, size_t i) {
    const char *number = decimal(first + i);
    if (!isfinite(operand.floats[i])) {
        FAIL(EXIT_NOT_FINITE, "number ", number, " of ", in->path,
             " is NaN or infinite; write finite numbers only");
    }
    FAIL(EXIT_OUT_OF_RANGE, "number ", number, " of ", in->path, " is beyond the limit of ",
         in->limit_text, "; scale the numbers down, or raise the limit");
}

static inline double_lanes clamp(double_lanes x, double limit) {
    const double_lanes high = (double_lanes){0} + limit, low = -high;
    const double_mask above = x > high, below = x < low;
    return (double_lanes)((above & (double_mask)high) | (below & (double_mask)low) |
                          (~(above | below) & (double_mask)x));
}

/* Converts the operand's floats to fixed point in place. Returns the index of the first value that
 * is out of range, or `count`. */
EXPORTED(encode) size_t encode(size_t count, double limit, double steps) {
    /* Compare in float32, so that a value equal to the rounded limit is accepted. */
    const float maximum = limit < FLT_MAX ? (float)limit : FLT_MAX;
    const size_t groups = (count + LANES - 1) / LANES;
    for (size_t i = count; i < groups * LANES; i++) operand.floats[i] = 0;
    lanes within = ~(lanes){0};
    for (size_t i = 0; i < groups; i++) {
        within &= (lanes)((float_lanes)(operand.groups[i] & INT32_MAX) <= maximum);
    }
    if (!(within[0] & within[1] & within[2] & within[3])) {
        size_t i = 0;
        while (fabsf(operand.floats[i]) <= maximum) i++;
        return i;
    }
    for (size_t i = 0; i < groups; i++) {
        const float_lanes four = (float_lanes)operand.groups[i];
        const double_lanes low = clamp((double_lanes){four[0], four[1]}, limit) * steps;
        const double_lanes high = clamp((double_lanes){four[2], four[3]}, limit) * steps;
        operand.groups[i] =
            __builtin_shufflevector((lanes)(low + ROUNDER), (lanes)(high + ROUNDER), 0, 2, 4, 6);
    }
    return count;
}

/* Adds the operand to the total, or subtracts it if `flip` is all ones. */
EXPORTED(add) void add_operand(size_t count, uint32_t flip) {
    for (size_t k = 0; k * LANES < count; k++) {
        total.groups[k] = ((total.groups[k] ^ flip) + operand.groups[k]) ^ flip;
    }
}

EXPORTED(divide) void divide(size_t count, double divisor) {
    for (size_t k = 0; k < count; k++) {
        total.floats[k] = (float)((int32_t)total.numbers[k] / divisor);
    }
}

#ifdef __wasm__
EXPORTED(piece) size_t piece(void) { return CHUNK; }
EXPORTED(part) void *operand_address(void) { return &operand; }
EXPORTED(total) void *total_address(void) { return &total; }
#endif

static _Noreturn void cannot_write(const char *path) {
    FAIL(EXIT_BAD_INPUT, "cannot write ", path, ": ", strerror(errno),
         "; name a place for OUT that may be written and has room");
}

static void write_chunk(int file, const char *path, size_t count) {
    size_t size = count * sizeof *total.numbers, done = 0;
    while (done < size) {
        ssize_t written = write(file, (char *)total.numbers + done, size - done);
        if (written < 0) cannot_write(path);
        done += (size_t)written;
    }
}

static void run(const job *j, const char *path) {
    int file = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0666);
    if (file < 0) cannot_write(path);
    partial_output = path;
    for (uint64_t done = 0; done < j->count; done += CHUNK) {
        uint64_t first = j->first + done, left = j->count - done;
        size_t count = left < CHUNK ? (size_t)left : CHUNK;
        memset(&total, 0, count * sizeof *total.numbers);
        for (size_t i = 0; i < j->input_count; i++) {
            const input *in = &j->inputs[i];
            read_operand(in, first, count);
            size_t valid_count = in->steps != 0 ? encode(count, in->limit, in->steps) : count;
            if (valid_count < count) fail_out_of_range(in, first, valid_count);
            add_operand(count, 0);
        }
        for (size_t i = 0; i < j->mask_count; i++) {
            add_mask(&j->masks[i], (uint32_t)(first / BLOCK), count);
        }
        if (j->divisor != 0) divide(count, j->divisor);
        write_chunk(file, path, count);
    }
    if (close(file) != 0) cannot_write(path);
}

/* Arguments */

/* Terminates `text` at its first colon and returns the remainder. */
static char *split_at_colon(char *text) {
    char *colon = strchr(text, ':');
    if (colon == NULL) {
        FAIL(EXIT_BAD_INPUT, "a file must be given as f32:LIMIT:STEPS:PATH or u32:OFFSET:PATH");
    }
    *colon = '\0';
    return colon + 1;
}

static uint64_t parse_integer(const char *text, const char *what) {
    char *end;
    errno = 0;
    uint64_t value = strtoull(text, &end, 10);
    if (*text < '0' || *text > '9' || *end != '\0' || errno != 0 || value > MAX_COUNT) {
        FAIL(EXIT_BAD_INPUT, what, " must be a whole number up to ", decimal(MAX_COUNT), ", not ",
             text);
    }
    return value;
}

static double parse_positive(const char *text, const char *what) {
    char *end;
    double value = strtod(text, &end);
    if (end == text || *end != '\0' || !isfinite(value) || value <= 0) {
        FAIL(EXIT_BAD_INPUT, what, " must be a number above 0, not ", text);
    }
    return value;
}

static input parse_float_input(char *limit) {
    char *steps = split_at_colon(limit), *path = split_at_colon(steps);
    input in = {.path = path, .limit_text = limit, .limit = parse_positive(limit, "LIMIT")};
    in.steps = parse_positive(steps, "STEPS");
    if (in.limit * in.steps > INT32_MAX) {
        FAIL(EXIT_BAD_INPUT, "a limit of ", limit, " at ", steps,
             " steps does not fit 32 bits; take fewer STEPS");
    }
    return in;
}

static input parse_uint_input(char *offset) {
    char *path = split_at_colon(offset);
    return (input){.path = path, .offset = parse_integer(offset, "OFFSET")};
}

static int hex_digit(char c) {
    char lower = c | 0x20;
    return c >= '0' && c <= '9' ? c - '0' : lower >= 'a' && lower <= 'f' ? lower - 'a' + 10 : -1;
}

static mask parse_mask(const char *text, uint64_t step) {
    mask m = {.flip = *text == '-' ? UINT32_MAX : 0};
    text++;
    for (int i = 0; i < 64; i++) {
        int value = hex_digit(text[i]);
        if (value < 0 || (i == 63 && text[64] != '\0')) {
            FAIL(EXIT_BAD_INPUT, "the key of step ", decimal(step),
                 " must have 64 hexadecimal digits");
        }
        /* Bytes are little-endian in a word, and each has its high digit first. */
        m.words[i / 8] |= (uint32_t)value << ((i % 8 ^ 1) * 4);
    }
    return m;
}

int main(int argc, char **argv) {
    if (argc < 4) FAIL(EXIT_BAD_INPUT, "usage: masks OUT COUNT STEP...");
    job j = {.count = parse_integer(argv[2], "COUNT")};
    size_t maximum = (size_t)argc;
    j.inputs = calloc(maximum, sizeof *j.inputs);
    j.masks = calloc(maximum, sizeof *j.masks);
    if (j.inputs == NULL || j.masks == NULL)
        FAIL(EXIT_BAD_INPUT, "too little memory for the steps");
    for (int i = 3; i < argc; i++) {
        char *step = argv[i];
        uint64_t number = (uint64_t)i - 2;
        if (strncmp(step, "f32:", 4) == 0) j.inputs[j.input_count++] = parse_float_input(step + 4);
        else if (strncmp(step, "u32:", 4) == 0)
            j.inputs[j.input_count++] = parse_uint_input(step + 4);
        else if (*step == '+' || *step == '-') j.masks[j.mask_count++] = parse_mask(step, number);
        else if (*step == '@') j.first = parse_integer(step + 1, "FIRST");
        else if (*step == '/') j.divisor = parse_positive(step + 1, "STEPS");
        else
            FAIL(EXIT_BAD_INPUT, "step ", decimal(number), " must begin with f32: u32: + - @ or /");
    }
    if (j.first % BLOCK != 0) FAIL(EXIT_BAD_INPUT, "FIRST must be a multiple of 16");
    if (j.first + j.count > MAX_COUNT)
        FAIL(EXIT_BAD_INPUT, "a mask ends at number ", decimal(MAX_COUNT));
    run(&j, argv[1]);
}
