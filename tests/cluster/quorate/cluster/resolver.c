/* Preloaded in place of DNS, for the JVM, the engine and curl alike. A name resolves once $TEST_HOSTS/NAME is a symbolic
 * link to its address. No lookup leaves the process. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    char link[PATH_MAX], address[64] = {0};
    numeric.ai_flags = (numeric.ai_flags | AI_NUMERICHOST) & ~AI_ADDRCONFIG;
    snprintf(link, sizeof link, "%s/%s", getenv("TEST_HOSTS"), name ? name : "");
    return next(readlink(link, address, sizeof address - 1) > 0 ? address : name, service, &numeric, found);
}
