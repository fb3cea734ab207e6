/* A resolver for LD_PRELOAD, which gives every name the address 127.0.0.1. Files in the directory
 * $RESOLVER control it: a look-up waits while `hang` exists, and fails if `fail` exists. One that
 * has succeeded creates `answered`. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdlib.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **result) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    int directory = open(getenv("RESOLVER"), O_RDONLY);
    int status = EAI_AGAIN;
    while (faccessat(directory, "hang", F_OK, 0) == 0) usleep(100000);
    if (faccessat(directory, "fail", F_OK, 0) != 0) {
        status = real("127.0.0.1", service, hints, result);
        close(openat(directory, "answered", O_CREAT | O_WRONLY, 0600));
    }
    close(directory);
    return status;
}
