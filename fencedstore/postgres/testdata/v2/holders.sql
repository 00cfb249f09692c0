select json_build_object('PIDs', array_remove(array_agg(pid), null), 'Prepared', array_remove(array_agg(prepared), null))::text from fencedstore.holders($1::text)
