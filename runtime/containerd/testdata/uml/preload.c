// Preloaded into user-mode Linux, so that its results depend neither on the host's load nor on its CPU.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <linux/ptrace.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>

// The guest's clock runs this many times slower than the host's. Its system calls are so slow that containerd, the shim and the engine would
// otherwise reach their timeouts on a busy host.
enum { slowdown = 4 };
static const long long second = 1000000000;

static int (*next_clock_gettime)(clockid_t, struct timespec *);
static int (*next_timer_settime)(timer_t, int, const struct itimerspec *, struct itimerspec *);
static long (*next_ptrace)(int, int, void *, void *);

__attribute__((constructor)) static void find_next(void) {
    next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    next_timer_settime = dlsym(RTLD_NEXT, "timer_settime");
    next_ptrace = dlsym(RTLD_NEXT, "ptrace");
}

static struct timespec scale(struct timespec span, int times, int over) {
    long long nanoseconds = (span.tv_sec * second + span.tv_nsec) * times / over;
    return (struct timespec){nanoseconds / second, nanoseconds % second};
}

// The kernel reads the real-time clock only to set its own.
int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = next_clock_gettime(clock, now);
    if (result == 0 && clock == CLOCK_MONOTONIC) {
        *now = scale(*now, 1, slowdown);
    }
    return result;
}

// The kernel sets only relative timers.
int timer_settime(timer_t timer, int flags, const struct itimerspec *value, struct itimerspec *old) {
    struct itimerspec slow = {.it_interval = scale(value->it_interval, slowdown, 1), .it_value = scale(value->it_value, slowdown, 1)};
    return next_timer_settime(timer, flags, &slow, old);
}

// Linux 6.1 keeps 2696 bytes of a guest process's XSAVE area. The host accepts only a whole area, which is larger on CPUs with AMX, so the
// area is padded with zeros. No guest process uses AMX.
long ptrace(int request, int pid, void *address, void *data) {
    static char area[1 << 16]; // the host ignores what exceeds its own size
    if (request != PTRACE_SETREGSET || (long)address != NT_X86_XSTATE) {
        return next_ptrace(request, pid, address, data);
    }
    const struct iovec *given = data;
    struct iovec padded = {area, sizeof area};
    memcpy(area, given->iov_base, given->iov_len);
    return next_ptrace(request, pid, address, &padded);
}
