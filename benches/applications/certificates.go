// Members and clients of both programs share one certificate, and require it of each other.
// Only in the long run do members issue their own certificates, from a secret file.

package main

import (
	"crypto/tls"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

const (
	caFile     = "/run/ca.crt"
	certFile   = "/run/tls.crt"
	keyFile    = "/run/tls.key"
	secretFile = "/run/quorate.secret"
)

func issueCertificates(s scenario) (*tls.Config, error) {
	hosts := "IP:127.0.0.1"
	for number := 1; number <= machinesMax; number++ {
		hosts += ",IP:" + hostOf(number)
	}
	// Patroni reads the key as another user.
	err := shell(`
		issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc \
			-days 3650 "$@"; }
		issue -subj /O=authority -out %[1]s -keyout /run/ca.key -addext keyUsage=keyCertSign
		issue -subj /CN=applications -CA %[1]s -CAkey /run/ca.key -out %[2]s -keyout %[3]s \
			-addext basicConstraints=CA:FALSE -addext subjectAltName=%[4]s
		chmod a+r %[1]s %[2]s %[3]s`, caFile, certFile, keyFile, hosts)
	if err == nil && s.isLongRun() {
		err = createSecret()
	}
	if err != nil {
		return nil, err
	}
	files := transport.TLSInfo{TrustedCAFile: caFile, CertFile: certFile, KeyFile: keyFile}
	return files.ClientConfig()
}

// Creates the secret file, and lets clients trust the certificates that members issue from it.
func createSecret() error {
	return shell(`
		%[1]q secret new %[2]s
		%[1]q secret issue %[2]s --no-user --out /run/issued
		cat /run/issued/ca.crt >>%[3]s`, *quoratePath, secretFile, caFile)
}

func (c *cluster) tlsFlags() (flags []string) {
	if c.isLongRun() {
		return []string{"--secret-file=" + secretFile, "--trusted-ca-file=" + caFile}
	}
	prefixes := []string{"--peer-"}
	if c.tls != nil {
		prefixes = append(prefixes, "--")
	}
	for _, prefix := range prefixes {
		flags = append(flags, prefix+"client-cert-auth", prefix+"trusted-ca-file="+caFile,
			prefix+"cert-file="+certFile, prefix+"key-file="+keyFile)
	}
	return flags
}
