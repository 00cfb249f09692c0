select to_json(fencedstore.evict($1::text))
