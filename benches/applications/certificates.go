// Members and clients of both programs share one certificate, and require it of each other.

package main

import (
	"crypto/tls"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

const (
	caFile   = "/run/ca.crt"
	certFile = "/run/tls.crt"
	keyFile  = "/run/tls.key"
)

func issueCertificates() (*tls.Config, error) {
	hosts := "IP:127.0.0.1"
	for number := 1; number <= machinesMax; number++ {
		hosts += ",IP:" + hostOf(number)
	}
	// Patroni reads the key as another user.
	err := shell(`
		issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc "$@"; }
		issue -subj /O=authority -out %[1]s -keyout /run/ca.key -addext keyUsage=keyCertSign
		issue -subj /CN=applications -CA %[1]s -CAkey /run/ca.key -out %[2]s -keyout %[3]s \
			-addext basicConstraints=CA:FALSE -addext subjectAltName=%[4]s
		chmod a+r %[1]s %[2]s %[3]s`, caFile, certFile, keyFile, hosts)
	if err != nil {
		return nil, err
	}
	files := transport.TLSInfo{TrustedCAFile: caFile, CertFile: certFile, KeyFile: keyFile}
	return files.ClientConfig()
}
