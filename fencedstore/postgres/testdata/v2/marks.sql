select to_json(m) from fencedstore.marks($1::text::text[]) m
