package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
)

// readPEM reads a file and strips byte order marks, because package pem skips a block that follows
// one. A concatenated bundle can contain several.
func readPEM(name string) ([]byte, error) {
	data, err := os.ReadFile(name)
	return bytes.ReplaceAll(data, []byte(byteOrderMark), nil), err
}

func loadCAs(name string) (*x509.CertPool, error) {
	pem, err := readPEM(name)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s has no PEM certificate", name)
	}
	return pool, nil
}

func loadKeyPair(certName, keyName string) (tls.Certificate, error) {
	cert, err := readPEM(certName)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readPEM(keyName)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
