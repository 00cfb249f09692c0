package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"regexp"
	"strings"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/internal/userinput"
)

var postgresScheme = regexp.MustCompile(`(?i)^["'\s]*(?:jdbc:)?postgres(?:ql)?(?:\+\w+)?://`)

// mysqlConfig returns the driver's configuration for an address.
func mysqlConfig(address string) (*mysqldriver.Config, error) {
	if postgresScheme.MatchString(address) {
		return nil, errors.New("this is a Postgres address: pass it to --postgres or FENCED_POSTGRES")
	}
	a, err := userinput.MySQL(address)
	if err != nil {
		return nil, err
	}
	// The driver parses only the settings, so its errors cannot quote the password. It does not
	// unescape the list of character sets.
	config, err := mysqldriver.ParseDSN("/?" + strings.ReplaceAll(a.Params.Encode(), url.QueryEscape(","), ","))
	if err != nil {
		return nil, err
	}
	config.User, config.Passwd, config.Net, config.Addr, config.DBName = a.User, a.Password, a.Net, a.Addr, a.Database
	config.Timeout = cmp.Or(config.Timeout, connectTimeout)
	config.Logger = &mysqldriver.NopLogger{} // its failures also come back as errors
	config.AllowFallbackToPlaintext = config.AllowFallbackToPlaintext || a.TLS.Mode == userinput.TLSPreferred
	if a.TLS.Mode > userinput.TLSDisabled {
		host, _, _ := net.SplitHostPort(a.Addr)
		config.TLS, err = mysqlTLS(a.TLS, cmp.Or(host, "localhost"))
	}
	return config, err
}

func mysqlTLS(want userinput.MySQLTLS, host string) (*tls.Config, error) {
	config := &tls.Config{ServerName: host, InsecureSkipVerify: want.Mode < userinput.TLSVerifyIdentity} //nolint:gosec // the address asks for it
	if want.CA != "" {
		pem, err := os.ReadFile(want.CA)
		if err != nil {
			return nil, fmt.Errorf("ssl-ca: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("ssl-ca: %s has no PEM certificate", want.CA)
		}
	}
	if want.Cert != "" {
		cert, err := tls.LoadX509KeyPair(want.Cert, want.Key)
		if err != nil {
			return nil, fmt.Errorf("ssl-cert and ssl-key: %w", err)
		}
		config.Certificates = []tls.Certificate{cert}
	}
	if want.Mode == userinput.TLSVerifyCA { // crypto/tls cannot verify a chain without the name
		config.VerifyConnection = func(state tls.ConnectionState) error {
			opts := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
			for _, cert := range state.PeerCertificates[1:] {
				opts.Intermediates.AddCert(cert)
			}
			_, err := state.PeerCertificates[0].Verify(opts)
			return err
		}
	}
	return config, nil
}
