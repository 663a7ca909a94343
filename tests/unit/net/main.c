/* main.c - runs the tests of the network layer. On a machine without an IPv6 loopback address, the
 * suite net_ipv6 is reported as skipped. */

#include <criterion/options.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/lib/unit.h"

#define EXIT_SKIPPED 77

static bool has_ipv6_loopback(void)
{
    struct sockaddr_in6 address = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT};
    int fd = socket(AF_INET6, SOCK_STREAM, 0);
    if (fd < 0) return false;
    bool is_bound = bind(fd, (struct sockaddr *)&address, sizeof address) == 0;
    (void)close(fd);
    return is_bound;
}

int main(int argc, char **argv)
{
    struct criterion_test_set *tests = criterion_initialize();
    int code = 0;
    if (criterion_handle_args(argc, argv, true)) {
        bool is_partial = criterion_options.pattern == NULL && !has_ipv6_loopback();
        if (is_partial) criterion_options.pattern = "!(net_ipv6/*)";
        if (!criterion_run_all_tests(tests)) {
            code = 1;
        } else if (is_partial) {
            (void)printf("test_net: skipped: in part, because there is no IPv6 address ::1\n");
            code = EXIT_SKIPPED;
        }
    }
    criterion_finalize(tests);
    return code;
}
