/* For LD_PRELOAD: shifts the wall clock by as many hours as the file CLOCK_FILE has bytes. */
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    struct stat file;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && stat(getenv("CLOCK_FILE"), &file) == 0) {
        time->tv_sec += file.st_size * 3600;
    }
    return result;
}
