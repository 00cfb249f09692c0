package main

import (
	"regexp"
	"strings"
)

// Arguments and variables that have passed no shell keep what a shell would have replaced.

// unexpanded matches a key of --once that is plainly an expression of a shell or a template.
var unexpanded = regexp.MustCompile(strings.Join([]string{
	`\$[({]`,                     // $(date), ${DAY}, and Kubernetes' $(DAY)
	"`.+`",                       // `date`
	`^(?:\D*\W)?\$[A-Za-z_]\D*$`, // $DAY, unless the key has a digit, and so may have a date
	`\{\{.+\}\}|<%.+%>`,          // templates
	`%Y\W?%m|%F$`,                // formats of date
}, "|"))

// warnOfQuotes warns if value is in quotes. The value stays, because a service may get the same text.
func warnOfQuotes(name, value string) {
	for _, quote := range []string{`"`, `'`} {
		if len(value) >= 2 && strings.HasPrefix(value, quote) && strings.HasSuffix(value, quote) {
			warnf("%s is %s with its quotes, so a program without them takes another lock; only a shell removes quotes, "+
				"and Docker's --env-file does not: remove them, unless your programs have them too", name, value)
		}
	}
}
