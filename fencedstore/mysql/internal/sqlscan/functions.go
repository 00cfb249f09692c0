package sqlscan

import (
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
)

// harmlessBeforeParenthesis lists words that can precede "(" without calling a function that
// writes: keywords, and common built-in functions.
var harmlessBeforeParenthesis = strings.Fields(`against all and any as between by case distinct else except exists from
	having in index intersect interval join key like match not on or over partition row select then union using when where
	binary char decimal
	abs avg bin_to_uuid cast ceil char_length coalesce concat concat_ws convert count curdate current_timestamp date
	date_add date_format date_sub datediff day dense_rank extract field find_in_set floor found_rows from_unixtime greatest
	group_concat hex if ifnull isnull json_array json_arrayagg json_contains json_extract json_length json_object
	json_unquote lag last_insert_id lead least left length lower lpad max md5 min mod month now nullif rand rank replace right round
	row_count row_number sleep substr substring sum timestampdiff trim unhex unix_timestamp upper utc_timestamp uuid_to_bin year`)

// WritesNothing reports whether text is a query that calls no function which might write. It
// assumes that unknown functions write. It cannot see functions that are called through a view.
func WritesNothing(text sqltext.Text) bool {
	if !text.Reads {
		return false
	}
	l := lexer{rest: text.SQL, escapesIn: `'"`}
	var prev, beforePrev string
	for token := l.next(); token != ""; token = l.next() {
		followsName := token == "(" && prev != "" && (isWordByte(prev[0]) || prev[0] == '`' || prev[0] == '"')
		isHarmless := beforePrev != "." && slices.Contains(harmlessBeforeParenthesis, prev)
		if (followsName && !isHarmless) || token == executable {
			return false
		}
		beforePrev, prev = prev, strings.ToLower(token)
	}
	return !l.unterminated
}
