// Package filestore fences whole files in a local directory on Linux. The files have ordinary
// paths, and any program can read them. The directory that you pass to [Open] is called the root
// directory.
//
// Each claimed fence has its own staging directory, in which the holder prepares new files. Every
// change is one rename: a write moves a file out of the staging directory, and a delete moves a
// file into it. A claim removes the staging directories of older fences, so the kernel refuses the
// renames of older holders. The store holds no file lock between system calls, so a paused holder
// cannot block its successor.
//
// The store keeps its own records, such as marks and staging directories, in the subdirectory
// .fenced. [Store.Forget] removes the records of resources that are no longer used. [Store.Check]
// looks for mistakes in the set-up.
//
// [docs/stores.md] has a complete program. [docs/internals/formats.md] has the layout of the
// records.
//
// # Permissions
//
// A file gets the same owner, group, mode and ACL as with os.WriteFile. If the file exists already,
// these four attributes stay as they are. A new file gets them from the umask, and from its
// directory's setgid bit and default ACL. A user who may not read the finished file cannot read the
// unfinished file either.
//
// Unlike os.WriteFile, the store replaces a file with a new file. That causes these differences:
//
//   - The writer needs permission to read and write the directory. The writer needs no permission
//     on the file.
//   - If the file belongs to another user, the file keeps its owner only if the writer is the
//     superuser.
//   - If the writer is not a member of the file's group, the file gets another group. That group
//     gets no more rights than all other users have.
//   - Hard links, setuid and setgid bits, and extended attributes other than the ACL are not kept.
//
// Every user who can write to the root directory can claim, whatever the umask is. The reason is
// that new records get the group, the write permissions and the ACL of the root directory. Those
// users must trust each other, because they can delete marks and replace unfinished files. If the
// root directory has the sticky bit, as /tmp does, the store does not share its records in this
// way. To let fewer users claim, create the directory .fenced yourself, with narrower permissions.
//
// To give a group access to the existing records, run:
//
//	chgrp -R GROUP .fenced; chmod -R g+rwX .fenced
//
// The directories that the store creates for your files follow the umask, as with os.MkdirAll. To
// share those directories too, use umask 002 or a default ACL.
//
// If several users can write to the root directory, but a file's own directory is private, the
// store sets the file's permissions just after the rename. If the writer crashes between these two
// steps, only the file's owner can read the file.
//
// # Clean-up jobs
//
// Some jobs delete old or empty files and directories. Examples are "find -mtime +30 -delete",
// "find -empty -delete" and systemd-tmpfiles. Such jobs do no harm to the records:
//
//   - A mark is not empty, and its access and modification times are years in the future.
//   - If a job deletes a staging directory, the holder creates a new staging directory.
//
// tar may warn about those future times. If you search for recent files, skip .fenced.
//
// Other clean-up jobs can delete marks. Exclude .fenced from these jobs:
//
//   - A job that deletes files by their names, such as "find -name PATTERN -delete".
//   - A job that keeps only a fixed number of files, such as the newest 100.
//   - A job that uses "find -ctime", if a resource can stay unused for longer than the job's age
//     limit.
//
// # Backups
//
// You may copy a backup over the root directory. If a resource then has several marks, the store
// uses the highest mark.
//
// But a restore also brings back old staging directories. A paused writer could then move a
// half-written file from such a directory to its final path. So do one of these things before you
// use the restored directory:
//
//   - End the writers that ran during the backup.
//   - Claim each resource again with a new fence.
//
// # Damaged marks
//
// If a mark is damaged, claims and writes for its resource fail with [ErrCorrupt]. To recover, end
// all holders of the resource, including paused holders. Then delete the directory that the error
// names.
//
// If the error names the directory .fenced/floor, end the holders of all resources first. That
// directory records the highest fence that [Store.Forget] has removed. The store uses that fence as
// the mark of every resource that has no mark of its own.
//
// # Limits
//
//   - [Open] accepts ext4, XFS, Btrfs, F2FS, ZFS, tmpfs and overlayfs. The tests cover ext4 and
//     tmpfs. They do not cover a loss of power.
//   - A write replaces a whole file. Several files cannot change in one step.
//   - If another file system is mounted below the root directory, writes to that file system fail
//     with EXDEV.
//   - Programs that bypass the store are not fenced.
//   - The creation of directories is not fenced, so a stale holder can leave an empty directory.
//   - If you open a subdirectory as a second store, its first claim makes the subdirectory a
//     separate root directory. The second store does not inherit the marks of the outer store. So
//     end the holders of the outer store before you split a store.
//   - At the first claim, an empty entry named .fenced.RANDOM appears briefly in the root
//     directory. If the system lacks O_TMPFILE or /proc, such an entry also appears beside each new
//     file. After a crash, the entry can remain.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/stores.md]: https://github.com/fenced-go/fenced/blob/main/docs/stores.md
package filestore
