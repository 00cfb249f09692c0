// Package mysql holds the SQL that package fencedstore/mysql needs in a MySQL or MariaDB database:
// the tables fenced_marks and fenced_state. It imports nothing but the standard library.
//
// Package migrations/mysql/migrate applies it with goose, safely from many processes at once.
// Other tools take it from [FS], [UpFS], [UpSQL] or [SQLMigrateScript]. MySQL cannot roll DDL back,
// so every statement may be run again, and the last one of each migration records its version in
// fenced_state. All ways give the same tables, and each can continue where another stopped.
//
// With the mysql or mariadb client, in the folder of these files:
//
//	cat *.sql | mysql shop
//
// With the goose command, which needs parseTime, and a version table apart from the application's:
//
//	goose -table fenced_goose_version mysql 'user:password@tcp(host)/shop?parseTime=true' up
//
// With golang-migrate, pass [UpFS] to its source iofs, and add x-migrations-table=fenced_migrations
// to the URL. A handle that you open for it yourself needs multiStatements=true.
//
// # Rights
//
// The account that migrates needs CREATE, SELECT, INSERT and UPDATE on both tables. A service needs:
//
//	GRANT SELECT, INSERT, UPDATE ON shop.fenced_marks TO service;
//	GRANT SELECT, UPDATE ON shop.fenced_state TO service;
//	GRANT DELETE ON shop.fenced_marks TO service; -- only to forget marks
//
// # Going down
//
// The files have no Down parts, because the mysql client would run them too. To uninstall, stop all
// holders and drop both tables. That deletes every high-water mark, and lets older holders in again.
package mysql
