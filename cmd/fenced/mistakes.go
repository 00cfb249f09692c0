package main

import (
	"regexp"
	"strings"
)

// Arguments and variables that have passed no shell keep what a shell would have replaced.

var (
	expression = regexp.MustCompile(strings.Join([]string{
		`\$[({]`,               // $(date), ${DAY}, and Kubernetes' $(DAY)
		"`.+`",                 // `date`
		`^"?\$[A-Za-z_]\w*"?$`, // nothing but a variable
		`\{\{.+\}\}|<%.+%>`,    // templates
		`%[YyG]([^A-Za-z]|$)`,  // a year in a format of date
		`%F([^0-9A-Fa-f]|$)`,   // a day in such a format, but no escape of a URL
	}, "|"))
	upperVariable = regexp.MustCompile(`\$[A-Z_][A-Z0-9_]+\b`)
	lowerVariable = regexp.MustCompile(`[^A-Za-z0-9]\$[a-z]`)
	// year shows that something has computed the text, whose $ is then meant as it is.
	year = regexp.MustCompile(`\d{4}`)
)

// isUnexpanded reports whether text plainly has an expression of a shell or a template.
func isUnexpanded(text string) bool {
	return expression.MatchString(text) || (upperVariable.MatchString(text) && !year.MatchString(text))
}

// warnIfUnexpanded also warns of what is less plain. The value stays, because it may be meant as it is.
func warnIfUnexpanded(name, value string) {
	mayHaveVariable := lowerVariable.MatchString(value) && !year.MatchString(value)
	if mayHaveVariable || isUnexpanded(value) {
		warnf("%s is %s, which no shell or template has expanded, so it is the same for every run: "+
			"start fenced through sh -c, unless you mean this text", name, value)
	}
}

// warnOfQuotes warns if value is in quotes. The value stays, because a service may get the same text.
func warnOfQuotes(name, value string) {
	for _, quote := range []string{`"`, `'`} {
		if len(value) >= 2 && strings.HasPrefix(value, quote) && strings.HasSuffix(value, quote) {
			warnf("%s is %s with its quotes, and so differs from the same text without them; only a shell removes quotes, "+
				"and Docker's --env-file does not: remove them, unless your other programs have them too", name, value)
		}
	}
}
