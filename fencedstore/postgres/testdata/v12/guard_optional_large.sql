do $$ declare
  resources text[] := current_setting('fencedstore.resources');
  ids int8[] := current_setting('fencedstore.ids');
  holders bytea[] := current_setting('fencedstore.holders');
  applies bool[] := array_fill(true, array[cardinality(ids)]);
  required int8 := current_setting('fencedstore.required');
  mark text;
  f record;
begin
  for f in select * from unnest(resources, ids, holders) with ordinality a(resource, id, holder, n) where n > required loop
    begin
      perform fencedstore.guard(f.resource, f.id, f.holder);
      raise sqlstate 'ZF999';
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      if not (sqlstate = 'ZF003' or sqlerrm like '%below the floor') then
        get stacked diagnostics mark = pg_exception_detail;
        raise using errcode = sqlstate, message = sqlerrm, detail = mark, constraint = f.resource;
      end if;
      applies[f.n] := false;
    when sqlstate 'ZF999' then
      null;
    end;
  end loop;
  perform fencedstore.guard_many(array_agg(resource), array_agg(id), array_agg(holder), nullif(current_setting('fencedstore.left_ms'), '')::int8)
     from unnest(resources, ids, holders, applies) a(resource, id, holder, wanted) where wanted having count(*) > 0;
end $$
