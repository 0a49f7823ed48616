/* A preloaded library that steps one process's wall clock and file times. clocks.py writes the
 * steps to the file that CLOCK_FILE names. It needs glibc 2.33 or later. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000L
#define MILLISECOND 1000000L
#define FILE_BYTES (1 << 20)
#define REAL(name) ({ static typeof(name) *real; real ? real : (real = dlsym(RTLD_NEXT, #name)); })

/* Each step has the real time at which it was made, and the clock's offset from then on, in nanoseconds. */
static volatile struct {
    long count;
    struct { long at, offset; } steps[];
} unmapped, *shared = &unmapped;

__attribute__((constructor)) static void map_steps(void) {
    int file = open(getenv("CLOCK_FILE"), O_RDONLY);
    shared = mmap(NULL, FILE_BYTES, PROT_READ, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) abort();
    close(file);
}

static struct timespec stepped(struct timespec time) {
    long real = time.tv_sec * SECOND + time.tv_nsec;
    for (long index = shared->count - 1; index >= 0; index--) {
        if (real >= shared->steps[index].at) {
            long shown = real + shared->steps[index].offset;
            return (struct timespec){shown / SECOND, shown % SECOND};
        }
    }
    return time;
}

/* A time that the program has set is a whole millisecond, and has the offset already. */
static struct timespec file_time(struct timespec time) {
    return time.tv_nsec % MILLISECOND ? stepped(time) : time;
}

int clock_gettime(clockid_t id, struct timespec *time) {
    int result = REAL(clock_gettime)(id, time);
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) *time = stepped(*time);
    return result;
}

int stat64(const char *path, struct stat64 *status) {
    int result = REAL(stat64)(path, status);
    if (result == 0) status->st_mtim = file_time(status->st_mtim);
    return result;
}

int statx(int directory, const char *path, int flags, unsigned mask, struct statx *status) {
    int result = REAL(statx)(directory, path, flags, mask, status);
    if (result == 0) {
        struct timespec time = file_time((struct timespec){status->stx_mtime.tv_sec, status->stx_mtime.tv_nsec});
        status->stx_mtime.tv_sec = time.tv_sec;
        status->stx_mtime.tv_nsec = time.tv_nsec;
    }
    return result;
}
