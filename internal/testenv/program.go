package testenv

import (
	"errors"
	"fmt"
)

// StartRedis is like [NewRedis], but for programs that are not tests. Where NewRedis would skip the
// test, StartRedis returns an error that matches [ErrUnavailable]. The caller must stop the server
// with [Redis.Stop]. On Linux, a local server is also killed when the program exits.
func StartRedis(args ...string) (*Redis, error) {
	s, err := first(func(p Provider) (Server, error) { return p.Redis(args) })
	if err != nil {
		return nil, fmt.Errorf("testenv: redis: %w; %s", err, remedyFor("redis", err))
	}
	r := &Redis{srv: s}
	if r.Proxy, err = open(s, r.probe); err != nil {
		return nil, fmt.Errorf("testenv: redis: %w", err)
	}
	return r, nil
}

// Stop permanently stops a server started by [StartRedis], and closes its proxy.
func (r *Redis) Stop() error { return errors.Join(r.Proxy.Close(), r.srv.Stop()) }

// Freeze is like [Redis.Pause], but for programs that are not tests. [Redis.Stop] also works on a
// frozen server.
func (r *Redis) Freeze() error { return r.srv.Pause() }

// StartPostgres is like [NewPostgres], but for programs that are not tests; see [StartRedis]. The
// caller must stop the server with [Postgres.Stop].
func StartPostgres(args ...string) (*Postgres, error) {
	s, err := first(func(p Provider) (Server, error) { return p.Postgres(args) })
	if err != nil {
		return nil, fmt.Errorf("testenv: postgres: %w; %s", err, remedyFor("postgres", err))
	}
	p := newPostgres(s)
	if p.Proxy, err = open(s, p.probe); err != nil {
		return nil, fmt.Errorf("testenv: postgres: %w", err)
	}
	return p, nil
}

// Stop permanently stops a server started by [StartPostgres], and closes its proxy.
func (p *Postgres) Stop() error { return errors.Join(p.Proxy.Close(), p.srv.Stop()) }

// StartMySQL is like [NewMySQL], but for programs that are not tests; see [StartRedis]. The caller
// must stop the server with [MySQL.Stop].
func StartMySQL(args ...string) (*MySQL, error) {
	s, err := first(startMySQL(args))
	if err != nil {
		return nil, fmt.Errorf("testenv: mysql: %w; %s", err, remedyFor("mysql", err))
	}
	m := newMySQL(s)
	if m.Proxy, err = open(s, m.probe); err != nil {
		return nil, fmt.Errorf("testenv: mysql: %w", err)
	}
	return m, nil
}

// Stop permanently stops a server started by [StartMySQL], and closes its proxy.
func (m *MySQL) Stop() error { return errors.Join(m.Proxy.Close(), m.srv.Stop()) }

// open waits for a started server and puts a proxy before it, or stops it.
func open(s Server, probe func() error) (*Proxy, error) {
	err := waitReady(s, probe)
	if err == nil {
		var p *Proxy
		if p, err = NewProxy(s.Addr()); err == nil {
			return p, nil
		}
	}
	return nil, errors.Join(err, s.Stop())
}
