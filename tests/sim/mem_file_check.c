/* mem_file_check.c - the check of a file's pages. A simulated disk has neither pages nor a page
 * cache, so only the checks of items and log records can find its damage. */

#include "trilith/store/file_check.h"
#include "trilith/store/log_rebuild.h"

struct file_check {
    char unused;
};

enum tl_err file_check_begin(const char *dir, uint32_t group, struct file_check **out_check,
                             struct tl_fault *out_fault)
{
    static struct file_check check;
    (void)dir;
    (void)group;
    (void)out_fault;
    *out_check = &check;
    return TL_OK;
}

void file_check_end(struct file_check *check)
{
    (void)check;
}

bool file_check_compare(struct file_check *check, uint64_t bytes_max)
{
    (void)check;
    (void)bytes_max;
    return true;
}

enum tl_err file_check_walk(struct file_check *check, uint32_t items_max, uint64_t bytes_max,
                            bool *out_is_done, struct tl_fault *out_fault)
{
    (void)check;
    (void)items_max;
    (void)bytes_max;
    (void)out_fault;
    *out_is_done = true;
    return TL_OK;
}

const struct lmdb_version *file_check_differing_version(const struct file_check *check)
{
    (void)check;
    return NULL;
}

bool log_version_is_intact(const struct lmdb_version *version)
{
    /* This function is unreachable, because simulated disks report no damaged pages. */
    TL_ASSERT(version == NULL);
    return true;
}

enum tl_err file_check_rewrite(struct file_check *check, struct file_check_result *out_result,
                               struct tl_fault *out_fault)
{
    (void)check;
    (void)out_fault;
    *out_result = (struct file_check_result){};
    return TL_OK;
}
