// Preloaded into lockd. The sync of a file `snapshot.new-N` hangs while the directory that
// HELD_SNAPSHOTS names has a file of the same name.
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    char link[32], path[PATH_MAX] = {0}, hold[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    const char *name = NULL;
    if (readlink(link, path, sizeof path - 1) > 0) {
        name = strstr(path, "/snapshot.new-");
    }
    if (name != NULL) {
        snprintf(hold, sizeof hold, "%s%s", getenv("HELD_SNAPSHOTS"), name);
        while (access(hold, F_OK) == 0) {
            usleep(1000);
        }
    }
    return syscall(SYS_fdatasync, fd);
}
