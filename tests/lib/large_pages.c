/* large_pages.c - changes the page size in the meta pages of each new file. */

#include "large_pages.h"

#include <fcntl.h>
#include <unistd.h>

#include "src/store/env/lmdb_page.h"

static uint32_t chosen_bytes;

void large_pages_set(uint32_t page_bytes)
{
    chosen_bytes = page_bytes;
}

int __real_lmdb_env_create_file(const char *path, mode_t mode);
int __wrap_lmdb_env_create_file(const char *path, mode_t mode);
int __wrap_lmdb_env_create_file(const char *path, mode_t mode)
{
    int error = __real_lmdb_env_create_file(path, mode);
    if (error != 0 || chosen_bytes == 0) return error;

    static uint8_t page[PAGE_BYTES_MAX];
    int fd = open(path, O_RDWR);
    TL_ASSERT(pread(fd, page, META_BYTES, 0) == META_BYTES);
    memcpy(page + META_FREE_AT, &chosen_bytes, sizeof chosen_bytes);
    for (uint64_t number = 0; number < META_PAGES_COUNT; number++) {
        memcpy(page, &number, sizeof number);
        TL_ASSERT(write(fd, page, chosen_bytes) == chosen_bytes);
    }
    return close(fd);
}
