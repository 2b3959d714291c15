/* Makes a disk look like a network disk without a page cache: each pread takes one more millisecond, and a read that must not wait fails.
 *
 *     cc -O2 -shared -fPIC slow_reads.c -o slow_reads.so -ldl
 *
 * PostgreSQL 15 and ShardForge read their tables with no other calls.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sys/uio.h>
#include <unistd.h>

ssize_t pread(int fd, void *buffer, size_t count, off_t offset) {
    static ssize_t (*real)(int, void *, size_t, off_t);
    if (!real) real = dlsym(RTLD_NEXT, "pread");
    usleep(1000);
    return real(fd, buffer, count, offset);
}

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) { return pread(fd, buffer, count, offset); }

ssize_t preadv2(int fd, const struct iovec *buffers, int count, off_t offset, int flags) {
    if (flags & RWF_NOWAIT) {
        errno = EAGAIN;
        return -1;
    }
    usleep(1000);
    return preadv(fd, buffers, count, offset);
}

ssize_t preadv64v2(int fd, const struct iovec *buffers, int count, off64_t offset, int flags) { return preadv2(fd, buffers, count, offset, flags); }
