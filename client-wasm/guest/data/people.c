#include "people.h"

#include <string.h>

#include "dataset.h"

uint32_t *read_people(const char *name, size_t rows) {
    const char *path = dataset_path(name, "subjects.npy");
    if (!is_file(path)) return NULL;
    npy file = npy_read(path, "import the table again");
    bool is_valid = file.kind == 'u' && file.item_size == sizeof(uint32_t) && file.columns == 1 &&
                    file.rows == rows;
    uint32_t *people = allocate(rows, sizeof *people, path);
    if (is_valid) memcpy(people, file.data, rows * sizeof *people);
    for (size_t row = 1; is_valid && row < rows; row++) is_valid = people[row - 1] <= people[row];
    if (!is_valid) {
        fail(EXIT_BAD_INPUT,
             "%s must hold one uint32 per sample, in non-decreasing order; import the table again",
             path);
    }
    return people;
}
