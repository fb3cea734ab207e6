// Preloaded into lockd: fdatasync takes as many milliseconds as the file $SYNC_TIME has bytes.
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    struct stat file;
    for (off_t waited = 0; stat(getenv("SYNC_TIME"), &file) == 0 && waited < file.st_size;) {
        usleep(10000);
        waited += 10;
    }
    return syscall(SYS_fdatasync, fd);
}
