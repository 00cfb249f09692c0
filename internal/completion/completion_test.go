package completion

import "testing"

func TestNext(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		facts Facts
		want  Action
	}{
		"the object shows, whatever the answer": {Facts{Answer: Invalid, Shown: true, Alone: true}, Done},
		"another caller has finished":           {Facts{Answer: Broken, RecordRemoved: true}, Done},
		"a delete marker":                       {Facts{Answer: Invalid, DeleteMarker: true, Alone: true}, DropCondition},
		"a success without the object":          {Facts{Answer: Ended}, WaitForObject},
		"a refused upload is not listed":        {Facts{Answer: Ended, Alone: true}, WaitForObject},
		"the wait is over":                      {Facts{Answer: Ended, WaitIsOver: true}, Done},
		"an unfenced program has written":       {Facts{Answer: Ended, Replaced: true}, Done},
		"an open upload outlasts the wait":      {Facts{Answer: Broken, WaitIsOver: true, Replaced: true}, Retry},
		"the store is busy":                     {Facts{Answer: Busy, Alone: true}, Retry},
		"it stays busy":                         {Facts{Answer: Busy, Alone: true, OutOfRetries: true}, Leave},
		"the store fails":                       {Facts{Answer: Broken, Alone: true}, Retry},
		"it fails each of the writer's tries":   {Facts{Answer: Broken, Alone: true, OutOfRetries: true}, Withdraw},
		"it fails beside another completion":    {Facts{Answer: Broken, OutOfRetries: true}, Leave},
		"the writer is denied":                  {Facts{Answer: Denied, Alone: true}, Withdraw},
		"a claim is denied":                     {Facts{Answer: Denied}, Leave},
		"the writer's upload is invalid":        {Facts{Answer: Invalid, Alone: true}, Withdraw},
		"a claim finds it invalid":              {Facts{Answer: Invalid}, Withdraw},
	} {
		if got := Next(c.facts); got != c.want {
			t.Errorf("%s: got action %d, want %d", name, got, c.want)
		}
	}
}
