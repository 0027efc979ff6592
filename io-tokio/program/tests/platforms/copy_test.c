// Compares the static program's copies with those of the C library, for every short length, for
// lengths around each threshold, and for every overlap of up to two pieces.

#include <stdio.h>
#include <string.h>

#include "../../../packaging/release/copy.c"

#define MARGIN 130

void *__real_memmove(void *to, const void *from, size_t bytes) { return memmove(to, from, bytes); }

static int is_copied_alike(size_t to, size_t from, size_t bytes) {
    static char ours[4 * LONG_BYTES], theirs[sizeof ours];
    for (size_t at = 0; at < sizeof ours; at++) ours[at] = theirs[at] = (char)(at % 251);
    memmove(theirs + to, theirs + from, bytes);
    return __wrap_memmove(ours + to, ours + from, bytes) == ours + to &&
           memcmp(ours, theirs, sizeof ours) == 0;
}

int main(void) {
    for (size_t bytes = 0; bytes < LONG_BYTES + 70; bytes = bytes == 400 ? LONG_BYTES - 70 : bytes + 1) {
        for (size_t place = 0; place <= 2 * MARGIN; place++) {
            size_t far = place + 2 * MARGIN + bytes;
            if (is_copied_alike(place, MARGIN, bytes) && is_copied_alike(far, MARGIN, bytes) &&
                is_copied_alike(MARGIN, far, bytes)) continue;
            printf("FAILED: a copy of %zu bytes is wrong at place %zu\n", bytes, place);
            return 1;
        }
    }
    return 0;
}
