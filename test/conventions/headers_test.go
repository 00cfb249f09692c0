package conventions_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

const (
	hiddenAction = "the header does more than compute what its condition tests: give the statement its own line"
	mixedLogic   = "the condition mixes && and ||: name its parts, or add parentheses"
)

func TestOneActionOnALine(t *testing.T) {
	t.Parallel()
	for _, name := range filesWith(t, ".go") {
		for _, f := range headerFaults(t, name, text(t, name)) {
			t.Errorf("%s:%d: %s", name, f.line, f.problem)
		}
	}
}

func TestHeaderFaultsAreFound(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ file, statement, want string }{
		{"a.go", "if err := f(); err != nil {}", ""},
		{"a.go", "if v, ok := m[k]; ok {}", ""},
		{"a.go", "if s.conn, err = dial(); err != nil {}", ""},
		{"a.go", "if s.err = f(); !errors.Is(s.err, io.EOF) {}", ""},
		{"a.go", "if got, want := f(), 1; got != want {}", ""},
		{"a.go", "switch n := f(); n {}", ""},
		{"a.go", "switch n := f(); { case done: case n > 0: }", ""},
		{"a.go", "switch v := f(); v.(type) {}", ""},
		{"a.go", "if mu.Lock(); state != notStarted {}", hiddenAction},
		{"a_test.go", "if s.abandon(m); err != nil {}", hiddenAction},
		{"a.go", "if err = check(text); t.status() == 'I' {}", hiddenAction},
		{"a.go", "if err = f(); s.err != nil {}", hiddenAction},
		{"a.go", "if _, n = f(); func(_ int) bool { return done }(1) {}", hiddenAction},
		{"a.go", "if ok, s.last = f(), now; ok {}", hiddenAction},
		{"a.go", "if n++; n > 1 {}", hiddenAction},
		{"a.go", "if n += 2; n > 1 {}", hiddenAction},
		{"a.go", "if a {} else if c <- 1; b {}", hiddenAction},
		{"a.go", "switch n := f(); { case done: use(n) }", hiddenAction},
		{"a.go", "switch f(); v.(type) {}", hiddenAction},

		{"a.go", "if a || (b && c) {}", ""},
		{"a.go", "if (a || b) && c && d {}", ""},
		{"a_test.go", "if a || b && c {}", ""},
		{"a.go", "if a || b && c {}", mixedLogic},
		{"a.go", "if !(a && b || c) {}", mixedLogic},
		{"a.go", "for a && b || c {}", mixedLogic},
		{"a.go", "switch { case a, b || c && d: }", mixedLogic},
	} {
		var got string
		for _, f := range headerFaults(t, c.file, "package p; func _() { "+c.statement+" }") {
			got += f.problem
		}
		if got != c.want {
			t.Errorf("%s in %s: got %q, want %q", c.statement, c.file, got, c.want)
		}
	}
}

type headerFault struct {
	line    int
	problem string
}

// headerFaults checks each if, for and switch of a file, unless the file is generated.
func headerFaults(t *testing.T, name, source string) (faults []headerFault) {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	if ast.IsGenerated(file) {
		return nil
	}
	for n := range ast.Preorder(file) {
		init, conditions := header(n)
		if init != nil && !isTested(init, conditions) {
			faults = append(faults, headerFault{positions.Position(init.Pos()).Line, hiddenAction})
		}
		for _, condition := range conditions {
			if !strings.HasSuffix(name, "_test.go") && mixesLogic(condition) {
				faults = append(faults, headerFault{positions.Position(condition.Pos()).Line, mixedLogic})
			}
		}
	}
	return faults
}

// header returns the init statement of an if or switch, and what an if, for or switch tests.
func header(n ast.Node) (init ast.Stmt, conditions []ast.Node) {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init, []ast.Node{n.Cond}
	case *ast.ForStmt:
		if n.Cond != nil {
			return nil, []ast.Node{n.Cond}
		}
	case *ast.TypeSwitchStmt:
		return n.Init, []ast.Node{n.Assign}
	case *ast.SwitchStmt:
		if n.Tag != nil {
			conditions = append(conditions, n.Tag)
		}
		for _, statement := range n.Body.List {
			if clause, ok := statement.(*ast.CaseClause); ok {
				for _, condition := range clause.List {
					conditions = append(conditions, condition)
				}
			}
		}
		return n.Init, conditions
	}
	return nil, nil
}

// isTested reports whether init is a plain assignment, and the conditions use a result of each expression on its right.
func isTested(init ast.Stmt, conditions []ast.Node) bool {
	assign, ok := init.(*ast.AssignStmt)
	if !ok || (assign.Tok != token.DEFINE && assign.Tok != token.ASSIGN) {
		return false
	}
	used := map[string]bool{}
	for _, condition := range conditions {
		addOperands(used, condition)
	}
	isUsed := func(e ast.Expr) bool { return used[types.ExprString(e)] }
	if len(assign.Rhs) == 1 {
		return slices.ContainsFunc(assign.Lhs, isUsed)
	}
	return !slices.ContainsFunc(assign.Lhs, func(e ast.Expr) bool { return !isUsed(e) })
}

// addOperands adds the text of each expression in n to used. The err of s.err is not an expression.
func addOperands(used map[string]bool, n ast.Node) {
	ast.Inspect(n, func(n ast.Node) bool {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) != "_" {
			used[types.ExprString(e)] = true
		}
		selector, isSelector := n.(*ast.SelectorExpr)
		if isSelector {
			addOperands(used, selector.X)
		}
		return !isSelector
	})
}

// mixesLogic reports whether an operand of || in condition is an && without parentheses.
func mixesLogic(condition ast.Node) bool {
	for n := range ast.Preorder(condition) {
		if or, ok := n.(*ast.BinaryExpr); ok && or.Op == token.LOR && (isAnd(or.X) || isAnd(or.Y)) {
			return true
		}
	}
	return false
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}
