CREATE TABLE accounts (
  id      bigint PRIMARY KEY,
  email   text   NOT NULL,
  opened  date   NOT NULL, -- the first night to bill, however long ago
  fee     bigint NOT NULL, -- cents a night
  balance bigint NOT NULL  -- cents owed
);

CREATE TABLE invoices (
  account_id bigint NOT NULL REFERENCES accounts (id),
  night      date   NOT NULL,
  amount     bigint NOT NULL, -- cents
  -- The fence refuses a stale worker. This refuses a current worker that writes twice.
  CONSTRAINT invoice_once UNIQUE (account_id, night)
);

CREATE TABLE outbox (
  key       text PRIMARY KEY, -- the idempotency key
  recipient text NOT NULL,
  body      text NOT NULL,
  sent_at   timestamptz,
  rejection text -- why the provider will never deliver it
);
CREATE INDEX outbox_unsent ON outbox (key) WHERE sent_at IS NULL;
