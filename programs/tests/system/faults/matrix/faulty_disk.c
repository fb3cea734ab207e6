// Preloaded into lockd. While the file `fault` in its working directory has one byte, fdatasync
// hangs. While it has more, fdatasync fails, with their number as errno.
#include <errno.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    struct stat fault;
    while (stat("fault", &fault) == 0 && fault.st_size > 0) {
        if (fault.st_size > 1) {
            errno = fault.st_size;
            return -1;
        }
        usleep(10000);
    }
    return syscall(SYS_fdatasync, fd);
}
