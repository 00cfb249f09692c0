//go:build !linux

package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

var errNotLinux = fmt.Errorf("the store needs Linux: %w", errors.ErrUnsupported)

func checkFileSystem(string) error                     { return errNotLinux }
func openDir(*os.File, string) (*os.File, error)       { return nil, errNotLinux }
func openRead(*os.File, string) (*os.File, error)      { return nil, errNotLinux }
func createFile(string, fs.FileMode) (*os.File, error) { return nil, errNotLinux }
func lstatAt(*os.File, string) (fs.FileInfo, error)    { return nil, errNotLinux }
func mkdirAt(*os.File, string, fs.FileMode) error      { return errNotLinux }
func renameAt(*os.File, string, string) error          { return errNotLinux }
