-- Apply this to each shard, after fenced's migrations.

-- A tenant lives here if its row has the directory's version, and no moved_to. Rows are never deleted.
CREATE TABLE placement (
    tenant   text PRIMARY KEY,
    version  bigint NOT NULL DEFAULT 0,
    moved_to text NOT NULL DEFAULT ''
);

CREATE TABLE account (tenant text PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE payment (tenant text, key text, amount bigint NOT NULL, PRIMARY KEY (tenant, key));
CREATE TABLE invoice (tenant text, day date, PRIMARY KEY (tenant, day));

-- A move would lose a write that is made without one of the tenant's locks, so refuse such writes.
SELECT fencedstore.protect_by('account', 'tenant', 'account/');
SELECT fencedstore.protect_by('payment', 'tenant', 'account/');
SELECT fencedstore.protect_by('invoice', 'tenant', 'billing/');
