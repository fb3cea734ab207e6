// Preloaded into lockd. Its wall clock and its monotonic clock are ahead by as many days as the
// files `wall` and `monotonic` in its working directory have bytes.
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    struct stat days;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && stat(clock == CLOCK_REALTIME ? "wall" : "monotonic", &days) == 0) {
        time->tv_sec += days.st_size * 86400;
    }
    return result;
}
