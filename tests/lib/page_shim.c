/* page_shim.c - imitates a kernel whose memory pages have PAGE_SHIM_BYTES, through LD_PRELOAD.
 *
 * The process sees that page size, gets maps at multiples of it, and gets EINVAL for other
 * addresses and offsets. The page cache and page faults keep their real size.
 */

#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static size_t page_bytes(void)
{
    const char *text = getenv("PAGE_SHIM_BYTES");
    size_t bytes = text != NULL ? strtoul(text, NULL, 10) : 0;
    return bytes > getauxval(AT_PAGESZ) ? bytes : getauxval(AT_PAGESZ);
}

static bool check_alignment(uintptr_t number)
{
    if (number % page_bytes() == 0) return true;
    errno = EINVAL;
    return false;
}

/* Criterion patches the code of its workers, which the kernel has mapped with real pages. */
static bool is_criterion(const void *caller)
{
    Dl_info info;
    return dladdr(caller, &info) != 0 && strstr(info.dli_fname, "libcriterion") != NULL;
}

long sysconf(int name)
{
    if (name == _SC_PAGESIZE && !is_criterion(__builtin_return_address(0)))
        return (long)page_bytes();
    long value = ((long (*)(int))dlsym(RTLD_NEXT, "sysconf"))(name);
    return name == _SC_PHYS_PAGES ? value / (long)(page_bytes() / getauxval(AT_PAGESZ)) : value;
}

static char *real_mmap(void *address, size_t bytes, int protection, int flags, int fd, off_t offset)
{
    return (char *)syscall(SYS_mmap, address, bytes, protection, flags, fd, offset);
}

void *mmap(void *address, size_t bytes, int protection, int flags, int fd, off_t offset)
{
    bool is_fixed = (flags & MAP_FIXED) != 0 && !is_criterion(__builtin_return_address(0));
    if (!check_alignment((uintptr_t)offset | (is_fixed ? (uintptr_t)address : 0)))
        return MAP_FAILED;
    if (address != NULL) return real_mmap(address, bytes, protection, flags, fd, offset);

    /* Reserve one more page, and return the addresses before and after the aligned part. That part
     * is as high as possible, so that successive maps are adjacent, as those of the kernel are. */
    size_t reserved_bytes = bytes + -bytes % getauxval(AT_PAGESZ) + page_bytes();
    char *reserved = real_mmap(NULL, reserved_bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (reserved == MAP_FAILED) return MAP_FAILED;
    size_t after = (uintptr_t)reserved % page_bytes(), before = page_bytes() - after;
    char *map = real_mmap(reserved + before, bytes, protection, flags | MAP_FIXED, fd, offset);
    if (map == MAP_FAILED) before = reserved_bytes - after;
    (void)munmap(reserved, before);
    if (after > 0) (void)munmap(reserved + reserved_bytes - after, after);
    return map;
}

/* The store ignores failed advice, so a wrong address ends the process. */
int madvise(void *address, size_t bytes, int advice)
{
    if (!check_alignment((uintptr_t)address)) abort();
    return (int)syscall(SYS_madvise, address, bytes, advice);
}

/* A page counts as cached if any part of it is. */
int mincore(void *address, size_t bytes, unsigned char *out_is_cached)
{
    if (is_criterion(__builtin_return_address(0)))
        return (int)syscall(SYS_mincore, address, bytes, out_is_cached);
    if (!check_alignment((uintptr_t)address)) return -1;
    size_t unit_bytes = page_bytes();
    for (size_t at = 0; at < bytes; at += getauxval(AT_PAGESZ)) {
        unsigned char is_cached;
        if (syscall(SYS_mincore, (char *)address + at, 1L, &is_cached) != 0) return -1;
        if (at % unit_bytes == 0) out_is_cached[at / unit_bytes] = 0;
        out_is_cached[at / unit_bytes] |= is_cached;
    }
    return 0;
}
