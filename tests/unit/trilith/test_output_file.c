/* Tests of output files: permissions, temporary names, and which existing files may be replaced. */

#include <criterion/redirect.h>
#include <fcntl.h>
#include <glob.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/output_file.h"
#include "tests/lib/unit.h"

static char directory[] = "/tmp/trilith-output-XXXXXX";

static void enter_directory(void)
{
    cr_assert_not_null(mkdtemp(directory));
    cr_assert_eq(chdir(directory), 0);
    cr_redirect_stderr();
}

static void remove_directory(void)
{
    glob_t found = {};
    (void)glob("*", 0, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) (void)remove(found.gl_pathv[i]);
    globfree(&found);
    (void)rmdir(directory);
}

TestSuite(output_file, .init = enter_directory, .fini = remove_directory);

static size_t count_files(void)
{
    glob_t found = {};
    (void)glob("*", 0, NULL, &found);
    size_t count = found.gl_pathc;
    globfree(&found);
    return count;
}

static void make_file(const char *path, const char *text)
{
    FILE *out = fopen(path, "w");
    cr_assert(out != NULL && fputs(text, out) >= 0 && fclose(out) == 0);
}

static void expect_file(const char *path, const char *expected)
{
    char text[64] = "";
    FILE *in = fopen(path, "r");
    cr_assert(in != NULL && fgets(text, sizeof text, in) != NULL && fclose(in) == 0, "%s", path);
    cr_assert_str_eq(text, expected);
}

static void begin(struct output_file *file, const char *path)
{
    cr_assert(output_file_open(file, "test", path));
    cr_assert_geq(fputs("new", file->out), 0);
}

Test(output_file, a_commit_replaces_a_regular_file_with_a_private_one)
{
    struct output_file file;
    struct stat status;
    (void)umask(0);
    make_file("out", "old");
    make_file("out.part", "other");
    begin(&file, "out");
    cr_assert_not(file.is_stream);
    cr_assert(fstat(file.temporary.fd, &status) == 0 && (status.st_mode & 0777) == 0600);
    expect_file("out", "old");
    cr_assert(output_file_commit(&file));
    output_file_discard(&file);
    expect_file("out", "new");
    expect_file("out.part", "other");
    cr_assert(stat("out", &status) == 0 && (status.st_mode & 0777) == 0600);
    cr_assert_eq(count_files(), 2);
}

Test(output_file, a_discard_keeps_the_old_file)
{
    struct output_file file;
    make_file("out", "old");
    begin(&file, "out");
    output_file_discard(&file);
    expect_file("out", "old");
    cr_assert_eq(count_files(), 1);
}

Test(output_file, a_commit_beside_replaces_nothing)
{
    struct output_file file;
    const char *name;
    make_file("out", "old");
    begin(&file, "out");
    cr_assert(output_file_commit_beside(&file, &name));
    expect_file("out", "old");
    expect_file(name, "new");
    begin(&file, "other");
    cr_assert(output_file_commit_beside(&file, &name));
    expect_file("other", "new");
    cr_assert_str_eq(name, "other");
    cr_assert_eq(count_files(), 3);
}

Test(output_file, links_and_directories_are_refused)
{
    struct output_file file;
    make_file("target", "old");
    cr_assert(symlink("target", "link") == 0 && symlink("nothing", "dangling") == 0);
    cr_assert_eq(mkdir("directory", 0700), 0);
    cr_assert_not(output_file_open(&file, "test", "link"));
    cr_assert_not(output_file_open(&file, "test", "dangling"));
    cr_assert_not(output_file_open(&file, "test", "directory"));
    cr_assert_not(output_file_open(&file, "test", "nothing/out"));
    expect_file("target", "old");
    cr_assert_eq(count_files(), 4);
    char line[256];
    cr_assert(fflush(stderr) == 0 && fgets(line, sizeof line, cr_get_redirected_stderr()) != NULL);
    cr_assert_str_eq(line, "trilith: test: link: it is a symbolic link; expected a regular file, "
                           "a new name, or - for standard output\n");
}

Test(output_file, the_target_is_checked_again_before_the_rename)
{
    struct output_file file;
    struct stat status;
    begin(&file, "out");
    cr_assert_eq(mkfifo("out", 0600), 0);
    cr_assert_not(output_file_commit(&file));
    cr_assert(lstat("out", &status) == 0 && S_ISFIFO(status.st_mode));
    cr_assert_eq(count_files(), 1);
}

Test(output_file, streams_are_written_directly)
{
    struct output_file file;
    char text[8] = "";
    cr_assert_eq(mkfifo("fifo", 0600), 0);
    int reader = open("fifo", O_RDONLY | O_NONBLOCK);
    begin(&file, "fifo");
    cr_assert(file.is_stream && output_file_commit(&file));
    cr_assert(read(reader, text, sizeof text) == 3 && close(reader) == 0);
    cr_assert_str_eq(text, "new");
    begin(&file, "/dev/full");
    cr_assert_not(output_file_commit(&file));
    cr_assert(output_file_open(&file, "test", "-") && file.is_stream && file.out == stdout);
}

Test(output_file, a_failed_write_is_never_committed)
{
    struct output_file file;
    struct rlimit before;
    make_file("out", "old");
    (void)signal(SIGXFSZ, SIG_IGN);
    begin(&file, "out");
    cr_assert_eq(getrlimit(RLIMIT_FSIZE, &before), 0);
    const struct rlimit limit = {.rlim_cur = 1, .rlim_max = before.rlim_max};
    bool has_failed = setrlimit(RLIMIT_FSIZE, &limit) == 0 && fflush(file.out) != 0;
    cr_assert(setrlimit(RLIMIT_FSIZE, &before) == 0 && has_failed);
    cr_assert_not(output_file_commit(&file));
    expect_file("out", "old");
    cr_assert_eq(count_files(), 1);
}

Test(output_file, a_signal_removes_the_temporary_file)
{
    static const int numbers[] = {SIGINT, SIGTERM, SIGHUP};
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        pid_t child = fork();
        if (child == 0) {
            struct output_file file;
            (void)signal(numbers[i], SIG_DFL);
            if (output_file_open(&file, "test", "out")) (void)raise(numbers[i]);
            _exit(0);
        }
        int status;
        cr_assert_eq(waitpid(child, &status, 0), child);
        cr_assert(WIFSIGNALED(status) && WTERMSIG(status) == numbers[i]);
        cr_assert_eq(count_files(), 0);
    }
}
