package rounds

// Start is Main without os.Exit.
var Start = start
