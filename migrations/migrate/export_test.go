package migrate

// UpFiles is like Up, but takes the migration files as an argument.
var UpFiles = up
