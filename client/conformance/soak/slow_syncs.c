// Preloaded into a node, this makes each sync last as many milliseconds as the file SYNC_DELAY has bytes.
// A process that it has delayed adds its id to the file SYNC_DELAYED.

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int slowly(long call, int file) {
    struct stat delay;
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    if (syscall(call, file) != 0) return -1;
    if (stat(getenv("SYNC_DELAY"), &delay) != 0 || delay.st_size == 0) return 0;

    int delayed = open(getenv("SYNC_DELAYED"), O_WRONLY | O_APPEND | O_CLOEXEC);
    dprintf(delayed, "%d\n", getpid());
    close(delayed);

    long nanoseconds = end.tv_nsec + delay.st_size * 1000000;
    end.tv_sec += nanoseconds / 1000000000;
    end.tv_nsec = nanoseconds % 1000000000;
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL);
    return 0;
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
