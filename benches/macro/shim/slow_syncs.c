/* Makes each fsync and fdatasync take 100 ms longer.
 *
 *     cc -O2 -shared -fPIC slow_syncs.c -o slow_syncs.so
 */
#include <sys/syscall.h>
#include <unistd.h>

enum { DELAY_US = 100000 };

int fsync(int fd) {
    usleep(DELAY_US);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    usleep(DELAY_US);
    return syscall(SYS_fdatasync, fd);
}
