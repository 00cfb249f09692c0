select concat(current_setting('fencedstore.shown', true), current_setting('fencedstore.marked', true)) <> ''
