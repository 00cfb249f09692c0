select to_json(fencedstore.claim_many($1::text[], $2::int8[], $3::bytea[]))::text
