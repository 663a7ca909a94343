/* Tests of the formatting of error messages. */

#include <string.h>

#include "tests/lib/unit.h"
#include "trilith/base/error.h"

Test(error, fault_can_stand_in_quotes)
{
    struct tl_fault fault;
    tl_fault_set(&fault, "/data/\"a\"\n", 1, 7, "not empty (\"%s\")", "b\tc");
    cr_assert_str_eq(fault.file, "/data/'a'?");
    cr_assert_str_eq(fault.reason, "not empty ('b?c')");
    cr_assert_eq(fault.group, 1);
    cr_assert_eq(fault.index, 7);
}

Test(error, fault_without_a_destination_is_not_set)
{
    int formatted_count = -1;
    tl_fault_set(NULL, "file", 0, 0, "reason%n", &formatted_count);
    cr_assert_eq(formatted_count, -1);
}

Test(error, a_fault_keeps_the_end_of_a_long_path)
{
    char path[1000];
    memset(path, 'x', sizeof path);
    memcpy(path + sizeof path - sizeof "/data.mdb", "/data.mdb", sizeof "/data.mdb");
    struct tl_fault fault;
    tl_fault_set(&fault, path, 0, 0, "reason");
    cr_assert_eq(strncmp(fault.file, "...x", 4), 0);
    cr_assert_str_eq(fault.file + sizeof fault.file - sizeof "/data.mdb", "/data.mdb");
}
