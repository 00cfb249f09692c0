select to_json(fencedstore.take_over($1::text, $2::int8, $3::bytea, $4::int8, $5::int8))::text
