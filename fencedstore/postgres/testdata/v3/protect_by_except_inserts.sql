select fencedstore.protect_by_except_inserts($1::text::regclass, $2::text::name, $3::text, $4::bool, $5::bool, $6::int8)
