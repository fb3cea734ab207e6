// Follows jumping_clock.c. A thread's timed wait gives the kernel a deadline on the monotonic clock,
// which has not jumped for the kernel.
#include <dlfcn.h>
#include <linux/futex.h>
#include <stdarg.h>

long syscall(long number, ...) {
    static long (*real)(long, ...);
    long it[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) it[index] = va_arg(list, long);
    va_end(list);
    struct stat days;
    struct timespec deadline;
    if (number == SYS_futex && (int)it[1] == FUTEX_WAIT_BITSET_PRIVATE && it[3] &&
        stat("monotonic", &days) == 0) {
        deadline = *(struct timespec *)it[3];
        deadline.tv_sec -= days.st_size * 86400;
        if (deadline.tv_sec < 0) deadline.tv_sec = 0;
        it[3] = (long)&deadline;
    }
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    return real(number, it[0], it[1], it[2], it[3], it[4], it[5]);
}
