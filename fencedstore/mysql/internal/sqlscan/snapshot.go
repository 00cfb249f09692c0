package sqlscan

import "strings"

// ReadsSnapshot reports whether the first statement of sql is a non-locking read of a table. The
// first such read takes the transaction's snapshot. If unsure, ReadsSnapshot returns false.
func ReadsSnapshot(sql string) (reads bool) {
	l := lexer{rest: sql, escapesIn: `'"`}
	// inSelect says, for each level of parentheses, whether the level has a SELECT. A FROM alone does
	// not prove a read, because EXTRACT and TRIM have a FROM too.
	inSelect := []bool{false}
	var prev string
	for token := l.next(); token != "" && token != ";"; token = l.next() {
		word := strings.ToLower(token)
		last := len(inSelect) - 1
		switch {
		case word == "update", word == "delete", word == "share", prev == "" && (writes(word) || word == "create"):
			return false
		case prev == "from" && inSelect[last] && word != "dual":
			reads = true
		}
		switch {
		case word == "select":
			inSelect[last] = true
		case word == "(":
			inSelect = append(inSelect, false)
		case word == ")" && last > 0:
			inSelect = inSelect[:last]
		}
		prev = word
	}
	return reads
}
