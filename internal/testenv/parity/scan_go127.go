//go:build go1.27

package parity

import "uuid"

var newerDestinations = []any{new(uuid.UUID), new(*uuid.UUID), new([]uuid.UUID)}
