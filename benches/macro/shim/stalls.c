/* Stalls a process while certain files exist, and resolves the name hostN.test to 10.9.0.N.
 *
 *     cc -O2 -shared -fPIC stalls.c -o stalls.so -ldl
 *
 * Each sync waits until the file that STALL_SYNCS names is gone. Each lookup takes 5 s while that of STALL_LOOKUPS exists,
 * as it does with glibc if the first name server is down.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_on(const char *variable) {
    const char *file = getenv(variable);
    return file && access(file, F_OK) == 0;
}

static int sync_later(long call, int fd) {
    while (is_on("STALL_SYNCS")) usleep(10000);
    return syscall(call, fd);
}

int fsync(int fd) { return sync_later(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_later(SYS_fdatasync, fd); }

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    char address[32];
    int host;
    if (!name || sscanf(name, "host%d.test", &host) != 1) return real(name, service, hints, found);
    if (is_on("STALL_LOOKUPS")) sleep(5);
    snprintf(address, sizeof address, "10.9.0.%d", host);
    return real(address, service, hints, found);
}
