// A machine is a network namespace, a disk and a member's process. Disks are in memory, so that
// scenarios do not wait for each other's syncs.

package main

import (
	"cmp"
	"fmt"
	"os/exec"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	subnet      = "10.75.0"
	machinesMax = 6
	disksFolder = "/run/disks"
)

type machine struct {
	name, host string
	id         uint64
	command    *exec.Cmd
	// If set, these replace the scenario's program and the machine's name from the next start on.
	program, memberName string
	// Reaches only this member, and is not measured.
	admin *clientv3.Client
}

func hostOf(number int) string { return fmt.Sprintf("%s.%d", subnet, number) }

func (m *machine) endpoint() string { return m.host + ":2379" }
func (m *machine) peerURL() string  { return "https://" + m.host + ":2380" }
func (m *machine) member() string   { return cmp.Or(m.memberName, m.name) }
func (m *machine) disk() string     { return disksFolder + "/" + m.name }

func (m *machine) createNetwork() error {
	return shell(`
		ip netns add %[1]s
		ip link add name %[1]s up master switch type veth peer name eth0 netns %[1]s
		ip -n %[1]s address add %[2]s/24 dev eth0
		ip -n %[1]s link set eth0 up
		ip -n %[1]s link set lo up`, m.name, m.host)
}

func (m *machine) createDisk(s scenario) error {
	if s.fault != hungDisk {
		size := "256M"
		if s.isLongRun() {
			size = "2G"
		}
		return shell("mount --mkdir -t tmpfs -o size=%s tmpfs %s", size, m.disk())
	}
	return shell(`
		mkdir -p %[1]s
		mkfs.ext4 -q %[1]s.ext4 512M
		mount -o loop %[1]s.ext4 %[1]s`, m.disk())
}

func (m *machine) start(program, scheme string, clusterFlags []string) error {
	clientURL := scheme + m.endpoint()
	arguments := []string{
		"--net=/run/netns/" + m.name, cmp.Or(m.program, program),
		"--name=" + m.member(), "--data-dir=" + m.disk() + "/data",
		"--listen-client-urls=" + clientURL, "--advertise-client-urls=" + clientURL,
		"--listen-peer-urls=" + m.peerURL(), "--initial-advertise-peer-urls=" + m.peerURL(),
	}
	m.command = exec.Command("nsenter", append(arguments, clusterFlags...)...)
	return spawn(m.name, m.command)
}

func (m *machine) cutFromPeers() error { return m.filterPeers("drop", "drop") }

// The member receives no data from its peers, but what it sends arrives. TCP would stop sending
// after a few packets without its bare acknowledgements, which have 52 bytes.
func (m *machine) cutInbound() error { return m.filterPeers("ip length != 52 drop", "accept") }

func (m *machine) filterPeers(inbound, outbound string) error {
	return shell(`nsenter --net=/run/netns/%[1]s nft '
		add table ip cut
		add chain ip cut in { type filter hook input priority 0; }
		add chain ip cut out { type filter hook output priority 0; }
		add rule ip cut in iif eth0 ip saddr %[2]s-%[3]s %[4]s
		add rule ip cut out oif eth0 ip daddr %[2]s-%[3]s %[5]s'`,
		m.name, hostOf(1), hostOf(machinesMax), inbound, outbound)
}

func (m *machine) reconnect() error {
	return shell("nsenter --net=/run/netns/%s nft delete table ip cut", m.name)
}

func (m *machine) unplug() error { return shell("ip -n %s link set eth0 down", m.name) }
func (m *machine) plugIn() error { return shell("ip -n %s link set eth0 up", m.name) }

func (m *machine) freeze() error { return m.command.Process.Signal(syscall.SIGSTOP) }
func (m *machine) resume() error { return m.command.Process.Signal(syscall.SIGCONT) }

// The link goes first, so that nobody learns of the closed connections.
func (m *machine) vanish() error {
	if err := m.unplug(); err != nil {
		return err
	}
	return m.command.Process.Kill()
}

// The disk shrinks first, because filling all of it would blur the fault's beginning.
func (m *machine) fillDisk() error {
	return shell(`
		mount -o remount,size=$(($(df --output=used -k %[1]s | tail -n 1) + 1024))k %[1]s
		! cat /dev/zero >%[1]s/filler`, m.disk())
}

// Leaves half of what Quorate requires on this disk, which is enough for etcd.
func (m *machine) lowerDisk() error {
	return shell(`fallocate -l $(($(df --output=avail -m %[1]s | tail -n 1) - 32))M %[1]s/filler`,
		m.disk())
}

func (m *machine) freeDisk() error { return shell("rm %s/filler", m.disk()) }

func (m *machine) hangDisk() error { return shell("fsfreeze --freeze %s", m.disk()) }
func (m *machine) thawDisk() error { return shell("fsfreeze --unfreeze %s", m.disk()) }

func thawDisks() {
	// This fails for each disk that is not frozen.
	_ = shell(`for disk in %s/*/; do fsfreeze --unfreeze "$disk" || true; done`, disksFolder)
}
