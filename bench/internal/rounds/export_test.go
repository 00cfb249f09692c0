package rounds

// Start lets tests run the body of Main without exiting the process.
var Start = start
