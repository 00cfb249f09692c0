package dialect

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// Decode implements [sqlwrap.Decoder] for pgx's driver. It scans a buffered value into dest with
// the connection's type map.
func (s *session) Decode(ctx context.Context, typeName string, value driver.Value, dest any) error {
	if v := reflect.ValueOf(dest); v.Kind() == reflect.Pointer && v.IsNil() {
		return errors.New("destination pointer is nil") // match pgx's error; database/sql would call Scan on the nil pointer
	}
	if !isScannedByPgx(dest) {
		return driver.ErrSkip
	}
	var sent []byte
	switch v := value.(type) {
	case nil:
	case string:
		sent = []byte(v)
	case []byte:
		sent = v
	default: // pgx's codecs need raw bytes, but the driver has already parsed this number, bool or time
		return errNeedsTransaction(typeName, dest)
	}
	types := s.typeMap(ctx)
	oid, known := typeOID(types, typeName)
	if !known && value == nil {
		return driver.ErrSkip
	}
	if !known {
		return errNeedsTransaction(typeName, dest)
	}
	if oid == pgtype.ByteaOID {
		return types.Scan(oid, pgtype.BinaryFormatCode, sent, dest)
	}
	return types.Scan(oid, pgtype.TextFormatCode, sent, dest)
}

func errNeedsTransaction(typeName string, dest any) error {
	return fmt.Errorf("cannot scan a buffered %s into %T: if pgx supports that, run the query in a transaction", typeName, dest)
}

// maxPointers limits how many pointers isScannedByPgx follows, in case of a recursive type such as
// `type P *P`.
const maxPointers = 8

// isScannedByPgx reports whether pgx's driver scans into dest itself, instead of leaving the
// conversion to database/sql.
func isScannedByPgx(dest any) bool {
	if dest == nil {
		return false
	}
	t := reflect.TypeOf(dest)
	for range maxPointers {
		switch reflect.Zero(t).Interface().(type) {
		case sql.Scanner:
			return false
		case pgtype.ArraySetter, pgtype.BytesScanner:
			return true
		}
		if t.Kind() != reflect.Pointer {
			break
		}
		t = t.Elem()
	}
	kind := t.Kind()
	isList := kind == reflect.Slice && t.Elem().Kind() != reflect.Uint8
	isRecord := kind == reflect.Struct && !t.ConvertibleTo(reflect.TypeFor[time.Time]())
	return isList || isRecord || kind == reflect.Array || kind == reflect.Map
}

// firstUserOID is the lowest OID of a type that is not built into Postgres.
const firstUserOID = 16384

// typeOID converts a result of pgx's ColumnTypeDatabaseTypeName to an OID. name is an upper-case
// type name, or a decimal OID if pgx does not know the type.
func typeOID(types *pgtype.Map, name string) (oid uint32, ok bool) {
	if types == nil {
		return 0, false
	}
	if t, ok := types.TypeForName(strings.ToLower(name)); ok {
		// Reject user-defined types: two schemas may use the same type name, so we might pick the
		// wrong codec. Enum arrays are safe, because they all decode alike.
		return t.OID, t.OID < firstUserOID || isEnumArray(t)
	}
	number, err := strconv.ParseUint(name, 10, 32)
	return uint32(number), err == nil
}

func isEnumArray(t *pgtype.Type) bool {
	array, ok := t.Codec.(*pgtype.ArrayCodec)
	if ok {
		_, ok = array.ElementType.Codec.(*pgtype.EnumCodec)
	}
	return ok
}

// typeMap returns the pgx connection's type map, which includes the codecs that the application has
// registered. It returns nil if there is no access to a pgx connection.
func (s *session) typeMap(ctx context.Context) *pgtype.Map {
	if conn := pgxconn.FromDriver(s.conn.Driver()); conn != nil {
		return conn.TypeMap()
	}
	if s.hiddenTypes == nil {
		// We need the pgx connection, but a tracing driver hides it. pgx passes its connection to
		// any query argument that is a QueryRewriter, so send a dummy statement with one.
		callback := connCallback(func(conn *pgx.Conn) { s.hiddenTypes = conn.TypeMap() })
		_, _ = s.conn.ExecContext(ctx, "-- fenced: find the types of pgx", []driver.NamedValue{{Ordinal: 1, Value: callback}})
	}
	return s.hiddenTypes
}

// connCallback is an argument that pgx calls with its connection, before it sends the statement.
type connCallback func(*pgx.Conn)

// RewriteQuery implements pgx.QueryRewriter.
func (p connCallback) RewriteQuery(_ context.Context, conn *pgx.Conn, query string, args []any) (string, []any, error) {
	p(conn)
	return query, args, nil
}
