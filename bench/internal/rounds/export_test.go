package rounds

// Start lets tests run the body of Main without exiting the process.
var Start = start

// ErrTooLong is the error of a benchmark that has run out of time.
var ErrTooLong = errTooLong
