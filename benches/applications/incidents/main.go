// Incidents causes six incidents beside `quorate bench kubernetes`. It measures how soon a command
// names each offender, and what the other clients notice of an offender that has a limit.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	password    = "secret"
	screenLines = 24
)

var (
	program  = flag.String("quorate", "target/release/quorate", "the program")
	port     = flag.Int("port", 23790, "the first of six free ports")
	only     = flag.String("only", "", "a word in the names of the incidents to run")
	rounds   = flag.Int("rounds", 3, "pairs of runs with and without each limited offender")
	duration = flag.Duration("duration", 20*time.Second, "the time of one run")
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

type cluster struct {
	folder    string
	endpoints []string
	members   []*exec.Cmd
}

func (c *cluster) start() {
	url := func(offset int) string { return fmt.Sprint("http://127.0.0.1:", *port+offset) }
	peers := fmt.Sprintf("m0=%s,m1=%s,m2=%s", url(3), url(4), url(5))
	for number := range 3 {
		name, client, peer := fmt.Sprint("m", number), url(number), url(3+number)
		member := exec.Command(*program, "--name", name, "--data-dir", filepath.Join(c.folder, name),
			"--listen-client-urls", client, "--advertise-client-urls", client, "--bcrypt-cost", "4",
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", peers)
		c.members = append(c.members, must(member, member.Start()))
		c.endpoints = append(c.endpoints, client)
	}
	c.waitUntilHealthy()
}

// The limit only ends a hang.
func (c *cluster) waitUntilHealthy() {
	for begun := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		output, err := c.command("ctl endpoint health").CombinedOutput()
		if err == nil {
			return
		}
		if time.Since(begun) > time.Minute {
			panic(fmt.Sprintf("the members do not start: %s", output))
		}
	}
}

func (c *cluster) stop() {
	for _, member := range c.members {
		_ = member.Process.Kill()
		_ = member.Wait()
	}
	_ = os.RemoveAll(c.folder)
}

func (c *cluster) command(words string, more ...string) *exec.Cmd {
	more = append(more, "--user", "root:"+password, "--endpoints", strings.Join(c.endpoints, ","))
	return exec.Command(*program, append(strings.Fields(words), more...)...)
}

func (c *cluster) ctl(words string) string {
	output, err := c.command("ctl " + words).CombinedOutput()
	if err != nil {
		panic(fmt.Sprintf("ctl %s: %s", words, output))
	}
	return string(output)
}

// load runs the other clients, and returns the p99 of their writes in ms. None of their calls may fail.
func (c *cluster) load(lasting time.Duration, meanwhile func()) float64 {
	file := filepath.Join(c.folder, "report.json")
	bench := c.command("bench kubernetes --duration "+lasting.String(), "--json", file)
	var output strings.Builder
	bench.Stdout, bench.Stderr = &output, &output
	defer must(bench, bench.Start()).Process.Kill()
	meanwhile()
	if _ = bench.Wait(); !strings.Contains(output.String(), " 0 errors; nothing lost") {
		panic(output.String())
	}
	var report struct {
		Tracks []struct {
			Latency struct{ Percentiles map[string]float64 } `json:"latency_seconds"`
		}
	}
	must(0, json.Unmarshal(must(os.ReadFile(file)), &report))
	return 1e3 * report.Tracks[0].Latency.Percentiles["99"]
}

func (c *cluster) names(it incident) bool {
	lines := strings.Split(c.ctl(it.command), "\n")
	return slices.ContainsFunc(lines[:min(len(lines), screenLines)], regexp.MustCompile(it.evidence).MatchString)
}

func (c *cluster) find(it incident) {
	time.Sleep(2 * time.Second)
	begun := time.Now()
	defer it.offend(c.endpoints)()
	for !c.names(it) {
		if time.Since(begun) > time.Minute {
			panic(it.name + ": not named in\n" + c.ctl(it.command))
		}
		time.Sleep(200 * time.Millisecond)
	}
	fmt.Printf("%-26s `%s` names it after %.1f s\n", it.name, it.command, time.Since(begun).Seconds())
	time.Sleep(2 * time.Second)
	status := regexp.MustCompile(`"Revision" : (\d+)`).FindStringSubmatch(c.ctl("get any -w fields"))
	c.ctl("compact --physical " + status[1])
	if !c.names(it) {
		panic(it.name + ": not named after the compaction")
	}
}

func (c *cluster) contain(it incident) {
	var alone, beside []float64
	for range *rounds {
		alone = append(alone, c.load(*duration, func() {}))
		c.ctl("limit set offender " + it.limit)
		stop := it.offend(c.endpoints)
		// The offender uses up what the limit allows at once.
		time.Sleep(2 * time.Second)
		beside = append(beside, c.load(*duration, func() {}))
		stop()
		c.ctl("limit remove offender")
	}
	slices.Sort(alone)
	slices.Sort(beside)
	fmt.Printf("%-26s p99 of others: %.1f ms without it, %.1f ms with its limit; medians %.2fx\n",
		it.name, alone, beside, beside[*rounds/2]/alone[*rounds/2])
}

func run(it incident) {
	c := cluster{folder: must(os.MkdirTemp("", "incidents"))}
	defer c.stop()
	c.start()
	// The first run creates the objects.
	c.load(time.Second, func() {})
	if strings.Contains(it.name, "password") {
		c.ctl("user add root:" + password)
		c.ctl("auth enable")
	}
	c.load(8*time.Second, func() { c.find(it) })
	if it.limit != "" && *rounds > 0 {
		c.contain(it)
	}
}

func main() {
	flag.Parse()
	for _, it := range incidents {
		if strings.Contains(it.name, *only) {
			run(it)
		}
	}
}
