package testenv

// PanicOf returns the value with which call panics, or nil if it returns.
func PanicOf(call func()) (value any) {
	defer func() { value = recover() }()
	call()
	return nil
}
