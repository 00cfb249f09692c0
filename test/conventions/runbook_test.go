package conventions_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
)

const (
	runbook = "docs/runbook.md"
	alerts  = "contrib/otelfence/alerts.yaml"
)

func runbookRows(t *testing.T) []string {
	t.Helper()
	opening, _, _ := strings.Cut(text(t, runbook), "\n## ")
	return regexp.MustCompile(`(?m)^\| .*`).FindAllString(opening, -1)
}

func quotedMessages(t *testing.T) (messages []string) {
	t.Helper()
	quoted := regexp.MustCompile(`"([^"]+)"`)
	for _, row := range runbookRows(t) {
		firstCell, _, _ := strings.Cut(row, " | ")
		for _, m := range quoted.FindAllStringSubmatch(firstCell, -1) {
			messages = append(messages, m[1])
		}
	}
	if len(messages) < 20 {
		t.Fatalf("only %d messages were found", len(messages))
	}
	return messages
}

func TestRunbookQuotesOnlyRealMessages(t *testing.T) {
	t.Parallel()
	code := readProduct(t)
	texts := slices.Concat(code.literals, code.warnings, []string{text(t, "docs/schema.sql")})
	for reason := fencedlock.Expired; reason <= fencedlock.Closed; reason++ {
		texts = append(texts, (&fencedlock.LostError{Reason: reason}).Error())
	}
	all := strings.Join(texts, "\n")
	for _, message := range quotedMessages(t) {
		if !strings.Contains(all, message) {
			t.Errorf("no code prints %q", message)
		}
	}
}

func TestRunbookHasEveryWarning(t *testing.T) {
	t.Parallel()
	messages := quotedMessages(t)
	warnings := readProduct(t).warnings
	for _, warning := range warnings {
		isQuoted := slices.ContainsFunc(messages, func(message string) bool { return strings.Contains(warning, message) })
		// The stores build their durability warnings at run time, so this test sees only "…: …".
		// Those warnings include their own advice, and need no runbook row.
		isFinding := warning == "…: …"
		if !isQuoted && !isFinding {
			t.Errorf("%s has no row for the warning %q", runbook, warning)
		}
	}
	if len(warnings) < 25 {
		t.Errorf("only %d warnings were found", len(warnings))
	}
}

func TestEveryAlertNamesTheSectionOfItsRow(t *testing.T) {
	t.Parallel()
	rows := runbookRows(t)
	annotation := regexp.MustCompile(`runbook_url: https://` + module + `/blob/main/` + runbook + `(#\S+)`)
	rules := strings.Split(text(t, alerts), "- alert: ")[1:]
	for _, rule := range rules {
		name, _, _ := strings.Cut(rule, "\n")
		section := annotation.FindStringSubmatch(rule)
		i := slices.IndexFunc(rows, func(row string) bool { return strings.Contains(row, "`"+name+"`") })
		if section == nil || i < 0 || !strings.Contains(rows[i], "("+section[1]+")") {
			t.Errorf("%s needs a row in %s, and a runbook_url with that row's section", name, runbook)
		}
	}
	if named := strings.Count(strings.Join(rows, ""), "`Fenced"); named != len(rules) || named == 0 {
		t.Errorf("%s names %d alerts, and %s has %d", runbook, named, alerts, len(rules))
	}
}

// productTexts holds the strings found in non-test code. Text that is only known at run time
// appears as "…".
type productTexts struct {
	literals []string
	warnings []string // messages logged at the level Warn or Error
}

func readProduct(t *testing.T) (texts productTexts) {
	t.Helper()
	product := regexp.MustCompile(`^(fencedlock|fencedstore|contrib|cmd|internal)/`)
	support := regexp.MustCompile(`_test\.go$|test/|^internal/testenv/`)
	for _, name := range filesWith(t, ".go") {
		if !product.MatchString(name) || support.MatchString(name) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(root, name), nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		values := firstValues(file)
		for node := range ast.Preorder(file) {
			switch n := node.(type) {
			case *ast.BasicLit:
				texts.literals = append(texts.literals, values.text(n))
			case *ast.CallExpr:
				if warning := values.warningOf(n); warning != "" {
					texts.warnings = append(texts.warnings, warning)
				}
			}
		}
	}
	return texts
}

// fileValues maps each constant and variable in a file to the first expression assigned to it.
type fileValues map[string]ast.Expr

func firstValues(file *ast.File) fileValues {
	values := fileValues{}
	add := func(name, value ast.Expr) {
		if id, ok := name.(*ast.Ident); ok && values[id.Name] == nil {
			values[id.Name] = value
		}
	}
	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.ValueSpec:
			if len(n.Values) > 0 {
				add(n.Names[0], n.Values[0])
			}
		case *ast.AssignStmt:
			add(n.Lhs[0], n.Rhs[0])
		}
	}
	return values
}

func (v fileValues) text(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		unquoted, _ := strconv.Unquote(e.Value)
		return unquoted
	case *ast.BinaryExpr:
		return v.text(e.X) + v.text(e.Y)
	case *ast.Ident:
		return v.text(v[e.Name])
	}
	return "…"
}

func (v fileValues) isWarningLevel(e ast.Expr) bool {
	if id, ok := e.(*ast.Ident); ok {
		e = v[id.Name]
	}
	level, ok := e.(*ast.SelectorExpr)
	return ok && (level.Sel.Name == "LevelWarn" || level.Sel.Name == "LevelError")
}

// warningOf returns the message that call logs as a warning or an error, or "".
func (v fileValues) warningOf(call *ast.CallExpr) string {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	switch method.Sel.Name {
	case "Warn":
		return v.text(call.Args[0])
	case "WarnContext", "ErrorContext":
		return v.text(call.Args[1])
	case "Log", "LogAttrs":
		if len(call.Args) > 2 && v.isWarningLevel(call.Args[1]) {
			return v.text(call.Args[2])
		}
	case "warnOfMistake":
		return "fencedlock: " + v.text(call.Args[0])
	case "log":
		if len(call.Args) > 1 && v.isWarningLevel(call.Args[0]) {
			return "fencedlock: " + v.text(call.Args[1])
		}
	}
	return ""
}
