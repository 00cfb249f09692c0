package backend

import (
	"encoding/hex"
	"strings"
	"testing"
)

func TestKeysNeverCollide(t *testing.T) {
	t.Parallel()
	seen := map[string]string{}
	for _, prefix := range []string{"prod", "prod2", "prod:", "p"} {
		for _, resource := range []string{
			"x", "2x", "{x}", "x}", "}x{", "%7Bx%7D", "%", "a b", "é✓", "x}:lock", ":lock", "x:fence", "\x00", "%25", "rod{x", "x\n",
		} {
			for _, key := range []string{NewKeys(prefix, resource).Lock, NewKeys(prefix, resource).Counter, NewKeys(prefix, resource).Queue} {
				id := prefix + " / " + resource
				if other, ok := seen[key]; ok {
					t.Errorf("%q and %q share the key %q", id, other, key)
				}
				seen[key] = id
				if !strings.HasPrefix(key, prefix+"{") || strings.Count(key, "{") != 1 || strings.Count(key, "}") != 1 {
					t.Errorf("key %q of %q", key, id)
				}
			}
		}
	}
	if got, want := NewKeys("fenced:", "invoice/42"), (Keys{"fenced:{invoice/42}:lock", "fenced:{invoice/42}:fence", "fenced:{invoice/42}:queue"}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
	owner := NewOwner("p:", "{r}")
	names, holder := owner.Keys, owner.Holder
	if b, err := hex.DecodeString(holder); names != NewKeys("p:", "{r}") || err != nil || len(b) != 16 {
		t.Errorf("got %v and the holder %q, want %v and 16 bytes in hex", names, holder, NewKeys("p:", "{r}"))
	}
}

// ResourceOf parses keys that SCAN returns. Any Redis client can create those, so the input is
// arbitrary.
func FuzzResourceOf(f *testing.F) {
	for _, s := range []string{"r", "{", "}", "%7B", "a}b{c", "%", "}:lock", "é", "\xff"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if got, ok := ResourceOf("p:", NewKeys("p:", name).Lock); !ok || got != name {
			t.Fatalf("%q became %q, %v", name, got, ok)
		}
		if got, ok := ResourceOf("p:", name); ok && !strings.HasPrefix(name, "p:{") {
			t.Fatalf("the key %q passes for that of %q", name, got)
		}
	})
}
