select fencedstore.raise(nullif($1::int8, 0))
