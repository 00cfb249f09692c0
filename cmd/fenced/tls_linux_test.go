package main

import (
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestUntrustedCertificateNamesItsRemedies(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	s.want("openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=test -addext subjectAltName=IP:127.0.0.1", 0, "")
	s.want("openssl req -x509 -key key -out nameless -subj /CN=test", 0, "")
	serve := func(certificate string) string {
		port, err := testenv.NewPort()
		must(t, err)
		t.Cleanup(port.Release)
		testenv.NewRedis(t, "--tls-port", fmt.Sprint(port.Number), "--tls-auth-clients", "no", "--tls-cert-file", s.dir+"/"+certificate, "--tls-key-file", s.dir+"/key")
		return "rediss://" + port.Addr()
	}
	selfSigned := serve("cert")
	nameless := serve("nameless")
	quorum := "--quorum --redis " + selfSigned + "," + nameless + "," + serve("cert")

	const remedies = "certificate.*--redis-ca.*skip_verify=true"
	for _, servers := range []string{"--redis " + selfSigned, "--redis " + nameless, quorum} {
		s.want("fenced list "+servers, 1, remedies)
		s.want("fenced check "+servers, 1, remedies)
		s.want("fenced run job --no-wait "+servers+" -- true", 125, remedies)
	}
	s.want("fenced run job --redis "+selfSigned+" --redis-ca cert -- true", 0, "^$")
	s.want("fenced run job --redis "+nameless+"?skip_verify=true -- true", 0, "^$")
}
