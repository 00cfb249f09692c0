CREATE TABLE IF NOT EXISTS account (
  id bigint PRIMARY KEY,
  fee bigint NOT NULL,
  owed bigint NOT NULL DEFAULT 0,
  opened date NOT NULL -- the first night to bill
);

CREATE TABLE IF NOT EXISTS invoice (
  account bigint NOT NULL REFERENCES account,
  night date NOT NULL,
  amount bigint NOT NULL,
  UNIQUE (account, night) -- stops a replica that still has the old lock, and so no fence
);
