/* plain_files.h - a real directory that follows the generations file by file.
 *
 * Role:       A link that is switched serves neither a mount of its folder nor a program that
 *             watches the folder. The files here are hard links into the current generation, so
 *             equal inodes show that a file is unchanged, and nothing has to be read. Nothing is
 *             flushed either, because each start of the mirror repeats the update.
 * Thread:     one.
 */

#ifndef TRILITH_PLAIN_FILES_H
#define TRILITH_PLAIN_FILES_H

/* Makes the folder `name` equal to a generation, and creates it if necessary. Each changed file is
 * replaced atomically, and the others are not touched. Returns 0 or an errno.
 *
 * dir_fd     the directory of all three names
 * temporary  the name that a file has before its rename */
int plain_files_update(int dir_fd, const char *name, const char *generation, const char *temporary);

#endif
