do $$ begin declare f record; begin
  for f in select * from unnest(current_setting('fencedstore.resources')::text[], current_setting('fencedstore.ids')::int8[],
                                current_setting('fencedstore.holders')::bytea[]) with ordinality a(resource, id, holder, n)
            order by hashtext(resource collate "C") loop
    begin
      perform fencedstore.guard(f.resource, f.id, f.holder, nullif(current_setting('fencedstore.left_ms'), '')::int8);
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      if f.n <= current_setting('fencedstore.required')::int8 or not (sqlstate = 'ZF003' or sqlerrm like '%below the floor') then
        declare mark text; begin
          get stacked diagnostics mark = pg_exception_detail;
          raise using errcode = sqlstate, message = sqlerrm, detail = mark, constraint = f.resource;
        end;
      end if;
    end;
  end loop;
end; exception when insufficient_privilege then null; end $$
