// Preloaded into a process, kills it before its Nth change to the files below a directory.
// QUORATE_KILL_AT is N, and QUORATE_KILL_BELOW the directory.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name)) dlsym(RTLD_NEXT, #name))

static atomic_int steps;

static void step(const char *path) {
    const char *below = getenv("QUORATE_KILL_BELOW");
    if (strncmp(path, below, strlen(below)) == 0 && ++steps == atoi(getenv("QUORATE_KILL_AT"))) raise(SIGKILL);
}

static void step_on(int file) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0) step(path);
}

int mkdir(const char *path, mode_t mode) { step(path); return REAL(mkdir)(path, mode); }
int rename(const char *from, const char *to) { step(from); return REAL(rename)(from, to); }
int unlink(const char *path) { step(path); return REAL(unlink)(path); }
int unlinkat(int dir, const char *name, int flags) { step_on(dir); return REAL(unlinkat)(dir, name, flags); }
int fsync(int file) { step_on(file); return REAL(fsync)(file); }
int fdatasync(int file) { step_on(file); return REAL(fdatasync)(file); }

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    step_on(file);
    return REAL(pwrite64)(file, bytes, count, offset);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = flags & O_CREAT ? va_arg(rest, int) : 0;
    va_end(rest);
    if (flags & O_CREAT) step(path);
    return REAL(open64)(path, flags, mode);
}
