// Preloaded into a process. Appends a line to the file `calls` for each call that has changed or
// synced something in the working directory. A write that contains MARKER is noted as such, and
// delays the next sync, so that a reply which does not wait for that sync arrives before it.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define DELAY_MICROSECONDS 200000

// The descriptor whose next sync is delayed.
static atomic_int marked = -1;

// Returns a path relative to the working directory, or NULL for one outside it.
static const char *relative(const char *path) {
    char directory[PATH_MAX];
    if (path[0] != '/') return path;
    if (!getcwd(directory, sizeof directory)) return NULL;
    size_t length = strlen(directory);
    if (strncmp(path, directory, length) != 0) return NULL;
    if (path[length] == '\0') return ".";
    return path[length] == '/' ? path + length + 1 : NULL;
}

static void note(const char *call, const char *path) {
    char line[2 * PATH_MAX];
    if (!(path = relative(path))) return;
    int length = snprintf(line, sizeof line, "%s %s\n", call, path);
    int calls = open("calls", O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    syscall(SYS_write, calls, line, length);
    close(calls);
}

static void note_descriptor(const char *call, int fd) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    // The link of a pipe or a socket is not a path.
    if (readlink(link, path, sizeof path - 1) > 0 && path[0] == '/') note(call, path);
}

static ssize_t note_write(int fd, const void *bytes, ssize_t written) {
    if (written <= 0) return written;
    int is_marked = memmem(bytes, written, MARKER, strlen(MARKER)) != NULL;
    struct stat file;
    if (is_marked && fstat(fd, &file) == 0 && S_ISREG(file.st_mode)) marked = fd;
    note_descriptor(is_marked ? "write-marker" : "write", fd);
    return written;
}

// The file that this thread has synced last, and its path then.
static __thread int synced = -1;
static __thread ino_t synced_inode;
static __thread char synced_path[PATH_MAX];

// A rename by a raw system call passes no library. It shows in the path of that file, at the sync
// of the directory.
static void note_raw_rename(int next) {
    char link[32], path[PATH_MAX] = {0};
    struct stat file;
    snprintf(link, sizeof link, "/proc/self/fd/%d", synced);
    if (fstat(next, &file) == 0 && S_ISDIR(file.st_mode) && fstat(synced, &file) == 0 &&
        file.st_ino == synced_inode && file.st_nlink > 0 &&
        readlink(link, path, sizeof path - 1) > 0 && strcmp(path, synced_path) != 0) {
        note("rename-to", path);
    }
    memset(synced_path, 0, sizeof synced_path);
    snprintf(link, sizeof link, "/proc/self/fd/%d", next);
    int is_known = fstat(next, &file) == 0 && readlink(link, synced_path, PATH_MAX - 1) > 0;
    synced = is_known ? next : -1;
    synced_inode = file.st_ino;
}

static int run_sync(long call, int fd) {
    int expected = fd;
    if (atomic_compare_exchange_strong(&marked, &expected, -1)) usleep(DELAY_MICROSECONDS);
    note_raw_rename(fd);
    int result = syscall(call, fd);
    if (result == 0) note_descriptor("sync", fd);
    return result;
}

ssize_t write(int fd, const void *bytes, size_t count) {
    return note_write(fd, bytes, syscall(SYS_write, fd, bytes, count));
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    return note_write(fd, bytes, syscall(SYS_pwrite64, fd, bytes, count, offset));
}

int fsync(int fd) { return run_sync(SYS_fsync, fd); }

int fdatasync(int fd) { return run_sync(SYS_fdatasync, fd); }

int rename(const char *from, const char *to) {
    int result = renameat(AT_FDCWD, from, AT_FDCWD, to);
    if (result == 0) note("rename-to", to);
    synced = -1;
    return result;
}

int mkdir(const char *path, mode_t mode) {
    int result = mkdirat(AT_FDCWD, path, mode);
    if (result == 0) note("mkdir", path);
    return result;
}
