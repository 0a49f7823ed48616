// Pauses single threads of an unchanged binary, as a busy machine with many cores does. For Linux on amd64.
//
// Every instruction in the file $PAUSES_SITES gets a breakpoint that fires once. Its first hit only shows that the site
// is reached. A background thread then sets random reached ones again, so rare code pauses as often as hot code.
// Each pause appends its time, its microseconds and its address to $PAUSES_LOG.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <ucontext.h>
#include <unistd.h>
#include <x86intrin.h>

enum {
    CORES = 32,
    SITES_MAX = 1 << 21,
    BREAKPOINT = 0xcc,
    REARM_INTERVAL_US = 10000,
    // A pause lasts from 0.1 to 51 ms, uniformly in its logarithm.
    PAUSE_US_MIN = 100,
    PAUSE_DOUBLINGS = 10,
};

struct site {
    volatile uint8_t *instruction;
    uint8_t original;
    atomic_bool was_hit;
};

static struct site sites[SITES_MAX];
static size_t site_count;
static _Atomic(struct site *) reached[SITES_MAX];
static atomic_size_t reached_count;
static uintptr_t load_address;
static int log_file;

static void require(int condition, const char *what) {
    if (!condition) {
        fprintf(stderr, "pauses.c: cannot %s\n", what);
        _exit(1);
    }
}

// It keeps no state, because it also runs in a signal handler.
static uint64_t random_below(uint64_t limit) {
    return (__rdtsc() * 0x9e3779b97f4a7c15 >> 32) % limit;
}

static void sleep_us(long duration) {
    struct timespec rest = {0, duration * 1000};
    syscall(SYS_nanosleep, &rest, NULL);
}

static long clock_us(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

// A thread pauses for at most a third of its time, because a race needs progress.
static void pause_at(const struct site *site) {
    static __thread __attribute__((tls_model("initial-exec"))) long runs_until;
    long now = clock_us(CLOCK_MONOTONIC);
    if (now < runs_until) return;

    long duration = PAUSE_US_MIN << random_below(PAUSE_DOUBLINGS);
    runs_until = now + 3 * duration;
    uintptr_t address = (uintptr_t)site->instruction - load_address;
    char line[80];
    int length = snprintf(line, sizeof line, "%ld %ld %lx\n", clock_us(CLOCK_REALTIME), duration, address);
    require(write(log_file, line, length) == length, "write $PAUSES_LOG");
    sleep_us(duration);
}

static int compare_sites(const void *left, const void *right) {
    return ((const struct site *)left)->instruction - ((const struct site *)right)->instruction;
}

static void on_breakpoint(int signal, siginfo_t *info, void *context) {
    int saved_errno = errno;
    greg_t *next_instruction = &((ucontext_t *)context)->uc_mcontext.gregs[REG_RIP];
    *next_instruction -= 1;
    struct site key = {.instruction = (uint8_t *)*next_instruction};
    struct site *site = bsearch(&key, sites, site_count, sizeof key, compare_sites);
    require(site != NULL, "find the site of a breakpoint");

    *site->instruction = site->original;
    if (atomic_exchange(&site->was_hit, 1)) {
        pause_at(site);
    } else {
        reached[reached_count++] = site;
    }
    errno = saved_errno;
}

static void *rearm_breakpoints(void *unused) {
    for (;;) {
        sleep_us(REARM_INTERVAL_US);
        struct site *site = reached_count ? reached[random_below(reached_count)] : NULL;
        if (site) *site->instruction = BREAKPOINT;
    }
    return NULL;
}

// The first object is the program.
static int find_load_address(struct dl_phdr_info *object, size_t size, void *unused) {
    load_address = object->dlpi_addr;
    return 1;
}

// The file has hexadecimal addresses in ascending order.
static void load_sites(const char *path) {
    FILE *file = fopen(path, "r");
    require(file != NULL, "open $PAUSES_SITES");
    for (uintptr_t address; fscanf(file, "%lx", &address) == 1; site_count++) {
        require(site_count < SITES_MAX, "hold so many sites");
        sites[site_count].instruction = (uint8_t *)(load_address + address);
        sites[site_count].original = *sites[site_count].instruction;
    }
    require(site_count > 0, "find a site");
    fclose(file);
}

static void set_all_breakpoints(void) {
    uintptr_t start = (uintptr_t)sites[0].instruction & -sysconf(_SC_PAGESIZE);
    size_t length = (uintptr_t)sites[site_count - 1].instruction + 1 - start;
    require(mprotect((void *)start, length, PROT_READ | PROT_WRITE | PROT_EXEC) == 0, "make the code writable");
    sigaction(SIGTRAP, &(struct sigaction){.sa_sigaction = on_breakpoint, .sa_flags = SA_SIGINFO | SA_RESTART}, NULL);
    for (size_t index = 0; index < site_count; index++) *sites[index].instruction = BREAKPOINT;
}

__attribute__((constructor)) static void start(void) {
    log_file = open(getenv("PAUSES_LOG"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    require(log_file >= 0, "open $PAUSES_LOG");
    dl_iterate_phdr(find_load_address, NULL);
    load_sites(getenv("PAUSES_SITES"));
    set_all_breakpoints();

    // The new thread must not receive the program's signals.
    sigset_t all, previous;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    require(pthread_create(&(pthread_t){0}, NULL, rearm_breakpoints, NULL) == 0, "start a thread");
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
}

// A node derives its numbers of threads and shards from this call.
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    for (int core = 0; core < CORES; core++) CPU_SET_S(core, size, set);
    return 0;
}
