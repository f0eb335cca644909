/* Preloaded into a node. Each flush fails while the file that FAILING_FLUSH names exists. While the file that KILLING_FLUSH
 * names exists, the process is killed at the flush whose number, from 1, the file contains. */
#define _GNU_SOURCE
#include <errno.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static atomic_long flushes;

static void kill_if_due(void) {
    const char *trigger = getenv("KILLING_FLUSH");
    FILE *file = trigger ? fopen(trigger, "re") : NULL;
    if (!file) {
        return;
    }
    long last = 0;
    if (fscanf(file, "%ld", &last) == 1 && ++flushes >= last) {
        kill(getpid(), SIGKILL);
    }
    fclose(file);
}

static int flush(long call, int file) {
    kill_if_due();
    const char *trigger = getenv("FAILING_FLUSH");
    if (trigger && access(trigger, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    return (int)syscall(call, file);
}

int fsync(int file) { return flush(SYS_fsync, file); }

int fdatasync(int file) { return flush(SYS_fdatasync, file); }
