-- The directory needs none of fenced's tables.
CREATE TABLE directory (
    tenant  text PRIMARY KEY,
    shard   text NOT NULL,
    version bigint NOT NULL DEFAULT 0
);
