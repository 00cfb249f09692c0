do $$ declare claimed bool[]; f record; begin
  for f in select * from unnest(current_setting('fencedstore.resources')::text[], current_setting('fencedstore.ids')::int8[])
                         with ordinality a(resource, id, n) loop
    claimed[f.n] := true;
    begin
      perform fencedstore.guard(f.resource, f.id, ''::bytea);
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      claimed[f.n] := not (sqlstate = 'ZF003' or sqlerrm like '%below the floor');
    end;
  end loop;
  perform set_config('fencedstore.claimed', to_json(claimed)::text, true);
end $$
