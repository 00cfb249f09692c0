-- +goose NO TRANSACTION
-- +goose Up

-- The newest claim of each resource. Add no other index: a guard that read only that index
-- would not lock the row.
CREATE TABLE IF NOT EXISTS fenced_marks (
  resource   VARBINARY(512) NOT NULL PRIMARY KEY,
  fence_id   BIGINT NOT NULL,
  holder     BINARY(32) NOT NULL, -- SHA-256
  claimed_at DATETIME(6) NOT NULL -- UTC
) ENGINE=InnoDB;

-- floor: the mark of every resource that has none of its own.
-- repeats: counts repeated claims, which must write something to wait for replicas.
-- version: of these tables.
CREATE TABLE IF NOT EXISTS fenced_state (
  name VARBINARY(16) NOT NULL PRIMARY KEY,
  n    BIGINT NOT NULL
) ENGINE=InnoDB;

INSERT INTO fenced_state (name, n) VALUES ('floor', 0), ('repeats', 0), ('version', 1)
  ON DUPLICATE KEY UPDATE n = n;
