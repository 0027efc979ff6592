// Copies short ranges of memory for the static program on x86-64. The linker sends all calls of memcpy
// and memmove here.
//
// musl copies with one string instruction, which takes long to start. Most of the server's copies are
// short, so that would cost a request nearly a tenth of its processor time.

#include <stddef.h>
#include <stdint.h>

void *__real_memmove(void *to, const void *from, size_t bytes);

// From this length on, the string instruction is faster than a loop.
constexpr size_t LONG_BYTES = 2048;

typedef char Vector __attribute__((vector_size(16)));
typedef char Vector2 __attribute__((vector_size(32)));
typedef char Vector4 __attribute__((vector_size(64)));

// Copies a range of one to two times the type's size, as two pieces that may overlap. Both are read
// before either is written, so source and destination may overlap, too.
#define COPY_BOTH_ENDS(Type)                                                                       \
    do {                                                                                           \
        Type first, last;                                                                          \
        __builtin_memcpy_inline(&first, from, sizeof(Type));                                       \
        __builtin_memcpy_inline(&last, from + bytes - sizeof(Type), sizeof(Type));                 \
        __builtin_memcpy_inline(to, &first, sizeof(Type));                                         \
        __builtin_memcpy_inline(to + bytes - sizeof(Type), &last, sizeof(Type));                   \
    } while (0)

// The destination must not begin inside the source.
static void copy_upwards(char *to, const char *from, size_t bytes) {
    Vector4 piece, last;
    __builtin_memcpy_inline(&last, from + bytes - sizeof last, sizeof last);
    for (size_t done = 0; done + sizeof piece < bytes; done += sizeof piece) {
        __builtin_memcpy_inline(&piece, from + done, sizeof piece);
        __builtin_memcpy_inline(to + done, &piece, sizeof piece);
    }
    __builtin_memcpy_inline(to + bytes - sizeof last, &last, sizeof last);
}

// The source must not begin inside the destination. musl would copy byte by byte.
static void copy_downwards(char *to, const char *from, size_t bytes) {
    Vector4 piece, first;
    __builtin_memcpy_inline(&first, from, sizeof first);
    for (size_t left = bytes; left > sizeof piece; left -= sizeof piece) {
        __builtin_memcpy_inline(&piece, from + left - sizeof piece, sizeof piece);
        __builtin_memcpy_inline(to + left - sizeof piece, &piece, sizeof piece);
    }
    __builtin_memcpy_inline(to, &first, sizeof first);
}

void *__wrap_memmove(char *to, const char *from, size_t bytes) {
    if (bytes > 128) {
        if ((uintptr_t)to - (uintptr_t)from < bytes) copy_downwards(to, from, bytes);
        else if (bytes < LONG_BYTES) copy_upwards(to, from, bytes);
        else return __real_memmove(to, from, bytes);
    } else if (bytes > 64) COPY_BOTH_ENDS(Vector4);
    else if (bytes > 32) COPY_BOTH_ENDS(Vector2);
    else if (bytes >= 16) COPY_BOTH_ENDS(Vector);
    else if (bytes >= 8) COPY_BOTH_ENDS(uint64_t);
    else if (bytes >= 4) COPY_BOTH_ENDS(uint32_t);
    else if (bytes >= 2) COPY_BOTH_ENDS(uint16_t);
    else if (bytes == 1) *to = *from;
    return to;
}

void *__wrap_memcpy(char *to, const char *from, size_t bytes) __attribute__((alias("__wrap_memmove")));
