package conventions_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"testing"
)

// unshown lists the methods that need no example, because users do not call them directly.
var unshown = []string{
	"Error", "Is", "Unwrap", "String", "Format", "LogValue", "MarshalText", "UnmarshalText", "MarshalBinary", "UnmarshalBinary",
	"DialHook", "ProcessHook", "ProcessPipelineHook",
}

func TestEveryExportedFunctionHasAnExampleWithItsOutput(t *testing.T) {
	t.Parallel()
	for _, dir := range []string{"fencedlock", "fencedlock/locktest"} {
		p := documentation(t, dir)
		shown := 0
		check := func(of string, funcs []*doc.Func) {
			for _, f := range funcs {
				runs := func(e *doc.Example) bool { return e.Output != "" }
				switch {
				case !ast.IsExported(f.Name) || slices.Contains(unshown, f.Name):
				// A runnable example of DoTx needs Postgres, which the lock's tests may not
				// import.
				case f.Name == "DoTx" && len(f.Examples) > 0:
				case !slices.ContainsFunc(f.Examples, runs):
					t.Errorf("%s: %s%s has no example with an output", p.Name, of, f.Name)
				default:
					shown++
				}
			}
		}
		check("", p.Funcs)
		for _, typ := range p.Types {
			check("", typ.Funcs)
			check(typ.Name+".", typ.Methods)
		}
		if shown < 10 {
			t.Errorf("%s: only %d functions were found, the test shows little", p.Name, shown)
		}
	}
}

func documentation(t *testing.T, dir string) *doc.Package {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		f, err := parser.ParseFile(fset, name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	p, err := doc.NewFromFiles(fset, files, module+"/"+dir)
	if err != nil {
		t.Fatal(err)
	}
	return p
}
