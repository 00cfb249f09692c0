//go:build !linux

package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

var errNotLinux = fmt.Errorf("the store needs Linux: %w", errors.ErrUnsupported)

func checkFileSystem(string) error                               { return errNotLinux }
func openDir(*os.File, string) (*os.File, error)                 { return nil, errNotLinux }
func openRead(*os.File, string) (*os.File, error)                { return nil, errNotLinux }
func canActAsOwner(*os.File, string) bool                        { return false }
func openWrite(string) (*os.File, error)                         { return nil, errNotLinux }
func openPath(*os.File, string) (*os.File, error)                { return nil, errNotLinux }
func createFile(*os.File, string, fs.FileMode) (*os.File, error) { return nil, errNotLinux }
func createUnnamed(*os.File, fs.FileMode) (*os.File, error)      { return nil, errNotLinux }
func linkUnnamed(*os.File, string) error                         { return errNotLinux }
func setTimes(string, time.Time) error                           { return errNotLinux }
func readACL(*os.File) (acl, error)                              { return nil, errNotLinux }
func readACLAt(string) (acl, error)                              { return nil, errNotLinux }
func procPath(*os.File) string                                   { return "" }
func writeACL(*os.File, acl) error                               { return errNotLinux }
func inodeOf(fs.FileInfo) inode                                  { return inode{} }
func fileSystemID(string) ([2]int32, error)                      { return [2]int32{}, errNotLinux }
func mountID(string) uint64                                      { return 0 }
func checkWritable(string) error                                 { return errNotLinux }
func mkdirAt(*os.File, string, fs.FileMode) error                { return errNotLinux }
func renameAt(*os.File, string, string) error                    { return errNotLinux }
