/* library_change.c - checks what libtrilith does when its cluster is replaced. Its argument is the
 * list of endpoints. It prints a line whenever it needs the test to change the nodes, and then
 * waits for a line. */

#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include <trilith/client.h>

static struct trilith_response response;

static void await(const char *change)
{
    char line[8];
    assert(puts(change) >= 0 && fflush(stdout) == 0 && fgets(line, sizeof line, stdin) != NULL);
}

static void expect(enum trilith_status status, enum trilith_status expected, const char *code)
{
    if (status != expected) (void)fprintf(stderr, "%d: %s\n", status, response.message);
    assert(status == expected && strcmp(response.code, code) == 0);
    trilith_response_clear(&response);
}

int main(int argc, char **argv)
{
    assert(argc == 2);
    struct trilith_client *client = trilith_client_create(argv[1], 30000);
    struct trilith_lock lock = {.key = "lock", .key_bytes = 4, .ttl_s = 600};
    expect(trilith_lock_acquire(client, &lock, false, &response), TRILITH_OK, "");
    expect(trilith_put(client, "own", 3, "v", 1, NULL, &response), TRILITH_OK, "");

    await("stop the first node");
    expect(trilith_get(client, "own", 3, NULL, &response), TRILITH_OK, "");

    await("stop the cluster");
    expect(trilith_put(client, "refused", 7, "v", 1, NULL, &response), TRILITH_ERROR,
           TRILITH_CODE_WRONG_CLUSTER);
    expect(trilith_get(client, "refused", 7, NULL, &response), TRILITH_NOT_FOUND, "not_found");

    /* In the other cluster, another holder has the lock with the same revision. */
    assert(trilith_get(client, "lock", 4, NULL, &response) == TRILITH_OK);
    assert(response.revision == lock.fence);
    trilith_response_clear(&response);
    expect(trilith_lock_renew(client, &lock, &response), TRILITH_CONDITION_FAILED,
           TRILITH_CODE_WRONG_CLUSTER);
    expect(trilith_lock_release(client, &lock, &response), TRILITH_CONDITION_FAILED,
           TRILITH_CODE_WRONG_CLUSTER);
    expect(trilith_get(client, "lock", 4, NULL, &response), TRILITH_OK, "");
    trilith_client_destroy(client);
    return 0;
}
