// Package platforms_test type-checks the root module and its tests for other operating systems, and
// for 32 bits. That takes seconds, whereas go vet would compile all dependencies for minutes.
package platforms_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestRootModuleTypeChecks(t *testing.T) {
	t.Parallel()
	for goos, goarch := range map[string]string{"darwin": "arm64", "linux": "arm", "windows": "amd64"} {
		t.Run(goos+"_"+goarch, func(t *testing.T) {
			t.Parallel()
			files := token.NewFileSet()
			checked := map[string]*types.Package{"unsafe": types.Unsafe}
			for _, p := range listPackages(t, goos, goarch) {
				config := types.Config{
					IgnoreFuncBodies: !p.Module.Main,
					Importer:         importer{checked: checked, variants: p.ImportMap},
					Sizes:            types.SizesFor("gc", goarch),
					Error:            func(err error) { t.Error(err) },
				}
				checked[p.ImportPath], _ = config.Check(p.ImportPath, files, p.parse(t, files), nil)
			}
			if checked["github.com/fenced-go/fenced/fencedlock"] == nil {
				t.Error("fencedlock was not checked")
			}
		})
	}
}

type listedPackage struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string
	Module     struct{ Main bool }
}

// listPackages returns the packages of the root module, their tests and their dependencies. Each
// package comes after its imports.
func listPackages(t *testing.T, goos, goarch string) (packages []listedPackage) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-C", "../..", "-deps", "-test", "-json=ImportPath,Dir,GoFiles,ImportMap,Module", "./...")
	cmd.Env = append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			t.Fatal(err)
		}
		isGeneratedMain := strings.HasSuffix(p.ImportPath, ".test")
		if p.ImportPath != "unsafe" && !isGeneratedMain {
			packages = append(packages, p)
		}
	}
	return packages
}

func (p listedPackage) parse(t *testing.T, files *token.FileSet) (parsed []*ast.File) {
	t.Helper()
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		parsed = append(parsed, file)
	}
	return parsed
}

type importer struct {
	checked map[string]*types.Package
	// variants maps an import path to its vendored or test-specific variant.
	variants map[string]string
}

func (i importer) Import(path string) (*types.Package, error) {
	return i.checked[cmp.Or(i.variants[path], path)], nil
}
