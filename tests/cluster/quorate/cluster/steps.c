/* Preloaded into a command that writes files. A step is a write, sync, rename or removal of a path that contains
 * $TEST_PATH. The process is killed just before step number $TEST_KILL_AT. Syncing such a directory fails with the
 * error number in $TEST_DIRECTORY_ERRNO. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define NEXT(function) ((__typeof__(function) *) dlsym(RTLD_NEXT, #function))

static int number(const char *variable) {
    const char *text = getenv(variable);
    return text ? atoi(text) : 0;
}

static int step(const char *path) {
    static int steps;
    if (!strstr(path, getenv("TEST_PATH"))) return 0;
    if (__atomic_add_fetch(&steps, 1, __ATOMIC_SEQ_CST) == number("TEST_KILL_AT")) raise(SIGKILL);
    return 1;
}

static int step_on(int descriptor) {
    char link[64], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    return readlink(link, path, sizeof path - 1) > 0 && step(path);
}

ssize_t write(int descriptor, const void *bytes, size_t length) {
    step_on(descriptor);
    return NEXT(write)(descriptor, bytes, length);
}

int fsync(int descriptor) {
    struct stat file;
    if (step_on(descriptor) && number("TEST_DIRECTORY_ERRNO") && !fstat(descriptor, &file) && S_ISDIR(file.st_mode)) {
        errno = number("TEST_DIRECTORY_ERRNO");
        return -1;
    }
    return NEXT(fsync)(descriptor);
}

int rename(const char *from, const char *to) {
    step(to);
    return NEXT(rename)(from, to);
}

int unlink(const char *path) {
    if (!access(path, F_OK)) step(path);
    return NEXT(unlink)(path);
}

int remove(const char *path) {
    if (!access(path, F_OK)) step(path);
    return NEXT(remove)(path);
}
