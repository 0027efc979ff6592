// Test program for etcd's Go client, go.etcd.io/etcd/client/v3, with its concurrency package and
// the layers above its KV API.
//
// Usage: round URL,URL,... STEP... It prints the name of each successful step, and panics at the
// first other one. A line `? kill 0` or `? start 0` asks the reader to kill or start a member; the
// answer is a line `done`. With TLS, the variables CA_FILE, CERT_FILE and KEY_FILE name the files;
// with authentication, USER_NAME and USER_PASSWORD are set. The cluster must be new, because the
// expected revisions are absolute.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"reflect"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Timeout of a step.
const stepMax = 180 * time.Second

var steps = map[string]func(context.Context, *clientv3.Client){
	"keys":                        keys,
	"transactions":                transactions,
	"watches":                     watches,
	"leases":                      leases,
	"state":                       state,
	"mutexes":                     mutexes,
	"elections":                   elections,
	"a_lost_session":              aLostSession,
	"transactional_memory":        transactionalMemory,
	"a_leasing_cache":             aLeasingCache,
	"named_endpoints":             namedEndpoints,
	"a_mirror":                    aMirror,
	"a_namespace":                 aNamespace,
	"ordered_reads":               orderedReads,
	"the_interface_of_kubernetes": theInterfaceOfKubernetes,
	"a_watch_outlives_its_member": aWatchOutlivesItsMember,
	"a_steady_load":               aSteadyLoad,
	"a_burst_of_keep_alives":      beside(aBurstOfKeepAlives),
	"bursts_on_many_streams":      beside(burstsOnManyStreams),
	"a_burst_of_watches":          beside(aBurstOfWatches),
	"calls_cancelled_at_once":     beside(callsCancelledAtOnce),
	"much_metadata":               beside(muchMetadata),
	"readers_that_stop":           beside(readersThatStop),
}

var stdin = bufio.NewReader(os.Stdin)

func main() {
	client := connect(os.Args[1])
	defer client.Close()
	for _, name := range os.Args[2:] {
		ctx, cancel := context.WithTimeout(context.Background(), stepMax)
		steps[name](ctx, client)
		cancel()
		fmt.Println(name)
	}
}

func connect(urls string) *clientv3.Client {
	return connectWith(urls, must(tlsConfig()))
}

func connectWith(urls string, config *tls.Config) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(urls, ","),
		DialTimeout: stepMax,
		Logger:      zap.NewNop(),
		TLS:         config,
		Username:    os.Getenv("USER_NAME"),
		Password:    os.Getenv("USER_PASSWORD"),
	})
	check(err)
	return client
}

// tlsConfig is nil without TLS.
func tlsConfig() (*tls.Config, error) {
	authority := os.Getenv("CA_FILE")
	if authority == "" {
		return nil, nil
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(must(os.ReadFile(authority)))
	pair, err := tls.LoadX509KeyPair(os.Getenv("CERT_FILE"), os.Getenv("KEY_FILE"))
	return &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{pair}}, err
}

func ask(request string) {
	fmt.Println("?", request)
	answer, err := stdin.ReadString('\n')
	check(err)
	expect(answer, "done\n")
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// must returns the result of a call, and panics if the call failed.
func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect(got, want any) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %#v, want %#v", got, want))
	}
}
