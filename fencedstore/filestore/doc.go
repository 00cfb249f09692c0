// Package filestore fences whole files in a local directory on Linux. Files lie at ordinary
// paths, where any program can read them.
//
// Each tenure has a staging directory, and every change is one rename out of it or into it. A
// claim removes the staging directories of older tenures, so the kernel fails their renames.
// No lock is held between system calls: a stopped holder cannot block its successor.
//
// [Store.Forget] removes the records of finished resources, and [Store.Check] looks at the set-up.
//
// The store's records are in the subdirectory .fenced; [docs/internals/formats.md] has their layout.
// [docs/stores.md] has a complete program.
//
// # Permissions
//
// A file gets the owner, group, mode and ACL that os.WriteFile would leave. A replaced file keeps
// its own, and a new file follows the umask and its directory's setgid bit and default ACL. Nobody
// can read an unfinished file who cannot read the finished one. But the file is replaced, not
// rewritten, so:
//
//   - The writer needs to read and write the directory, and needs no permission on the file.
//   - Only root can keep another user as the owner. A writer outside the file's group cannot keep
//     the group, and the new group then gets no more rights than others have.
//   - Hard links, setuid and setgid bits, and other extended attributes are not kept.
//
// Every user who can write the root can claim, whatever the umask, because new records take the
// root's group, write permissions and ACL. Those users must trust each other, since they can delete
// marks and swap unfinished files. A sticky root, such as /tmp, is not shared. To share records
// that already exist, run:
//
//	chgrp -R GROUP .fenced; chmod -R g+rwX .fenced
//
// The directories of the caller's files follow the umask, as with os.MkdirAll. To share them, use
// umask 002 or a default ACL. Where the root is shared and a directory below it is not, a file gets
// its permissions just after its rename. A crash in between leaves the file to its owner alone.
//
// # Clean-up jobs
//
// Marks survive jobs that delete old or empty files and directories, such as find -mtime +30
// -delete, find -empty -delete and systemd-tmpfiles. A mark is not empty, its access and
// modification times are years ahead, and a holder replaces a deleted staging directory. tar may
// warn of those times, and a search for recent files must skip .fenced.
//
// Exclude .fenced from a job that selects by name or by count. Do the same for a job that selects
// by -ctime, if a resource can be idle for longer than the job's limit.
//
// # Backups
//
// A backup may be copied over the directory: the highest mark counts. But a restore also brings
// back staging directories, from which a paused writer could publish a half-written file. Before
// you use the directory, end the writers that ran during the backup, or claim each resource again
// under a new fence.
//
// # Damaged marks
//
// A damaged mark refuses claims and writes with [ErrCorrupt]. To recover, end all holders of the
// resource, also paused ones, and delete the directory that the error names. If that is the floor
// of [Store.Forget], end the holders of all resources.
//
// # Limits
//
//   - [Open] accepts ext4, XFS, Btrfs, F2FS, ZFS, tmpfs and overlayfs. ext4 and tmpfs are tested,
//     and power loss is not.
//   - Files change whole, and one at a time. Writes below another mount point fail with EXDEV.
//   - Programs that bypass the store are not fenced. Nor are directories: a stale holder can leave
//     an empty one.
//   - A subdirectory that is opened as a store becomes a root with its first claim. It does not
//     inherit the outer store's marks, so end the outer holders before you split a store.
//   - An empty .fenced.RANDOM appears briefly in the root at the first claim, and beside new files
//     where O_TMPFILE or /proc is missing. A crash can leave it there.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/stores.md]: https://github.com/fenced-go/fenced/blob/main/docs/stores.md
package filestore
